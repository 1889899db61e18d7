//! `myelin set-aside`: lists, exports and removes the copies that a server has set aside. It works on the server's
//! files, whether or not the server runs. The comments on arguments are their help texts.

use std::error::Error;
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use api::jetstream::stream::{StoredMessage, StreamConfig};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use engine::SetAside;
use jetstream::snapshot::archive::MAGIC;
use jetstream::snapshot::{Entry, Packer};
use jetstream::stream::backup::Image;
use jetstream::{Stream, api_time};
use store::Timestamp;

use crate::command::export::{ARCHIVE, Partial, write_description, writing};
use crate::command::output::{counted, size, table};
use crate::command::{StoreFlags, Usage, parse_arguments, print};
use crate::loader::Loader;

const BATCH_BYTES: usize = 1 << 20;
const EXAMPLES: &str = "\
Examples:
  myelin set-aside list -c server.conf
  myelin set-aside export 0000000000000010-1798524000000000000 -c server.conf > messages.jsonl
  myelin set-aside remove 0000000000000010-1798524000000000000 --store-dir /data";

type Outcome = Result<(), Box<dyn Error>>;

/// Manages the copies of streams that a server has set aside, because they may hold acknowledged messages that their
/// stream lacks. Encrypted copies need the key in the configuration file.
#[derive(Parser)]
#[command(name = "myelin set-aside", bin_name = "myelin set-aside", no_binary_name = true, after_help = EXAMPLES)]
struct Arguments {
    #[command(flatten)]
    store: StoreFlags,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Lists the copies
    List,
    /// Prints a copy's messages as JSON lines, or writes it as a backup
    Export {
        /// The copy, as listed
        id: String,
        /// A new directory for `nats backup restore stream`, with the consumers too
        directory: Option<PathBuf>,
    },
    /// Deletes copies for good
    Remove {
        /// The copies, as listed
        #[arg(required = true)]
        ids: Vec<String>,
    },
}

/// Runs the command with the arguments after `set-aside`.
pub fn run(arguments: &[String], loader: &dyn Loader) -> ExitCode {
    let arguments = parse_arguments(Arguments::command(), arguments).and_then(|matches| {
        Arguments::from_arg_matches(&matches).map_err(|error| Usage::error(&error.to_string()))
    });
    crate::command::run(arguments, async |arguments| execute(loader, arguments))
}

fn execute(loader: &dyn Loader, Arguments { store, action }: &Arguments) -> Outcome {
    let (store_dir, options) = store.load(loader)?;
    let store = loader.set_aside(&store_dir, &options);
    match action {
        Action::List => list(&store),
        Action::Export { id, directory } => export(&store, id, directory.as_deref()),
        Action::Remove { ids } => ids.iter().try_for_each(|id| {
            let content = store.open(id).map(|(stream, _)| counted(stream.state().messages, "message"));
            store.remove(id)?;
            print(&format!("Removed {id}, with {}.", content.as_deref().unwrap_or("unreadable content")));
            Ok(())
        }),
    }
}

fn list(store: &SetAside) -> Outcome {
    let copies = store.list()?;
    print(&format!("Copies set aside: {}", copies.len()));
    let rows = copies.into_iter().map(|copy| {
        let (stream, time) = (format!("{}/{}", copy.account, copy.stream), api_time(Timestamp(copy.time)));
        [copy.id, stream, time.to_string(), size(copy.bytes), copy.reason]
    });
    table(["ID", "STREAM", "TIME", "SIZE", "REASON"], rows.collect());
    Ok(())
}

fn export(store: &SetAside, id: &str, directory: Option<&Path>) -> Outcome {
    let (mut stream, damage) = store.open(id)?;
    let (image, expected) = (Image::of_remains(&mut stream)?, stream.state().messages);
    let earlier =
        stream.view().last_loss().map(|_| "it had lost messages before it was set aside".to_owned());
    let mut reader = Reader { stream, image, count: 0 };
    match directory {
        Some(directory) => write_backup(&mut reader, directory)?,
        None => print_messages(&mut reader)?,
    }
    let unreadable = expected.saturating_sub(reader.count);
    let unreadable = (unreadable > 0).then(|| format!("{} cannot be read", counted(unreadable, "message")));
    match damage.first().map(ToString::to_string).or(unreadable).or(earlier) {
        Some(cause) => {
            Err(format!("the copy is damaged, and the export has only its readable part: {cause}").into())
        }
        None => Ok(()),
    }
}

struct Reader {
    stream: Stream,
    image: Image,
    /// The messages read so far.
    count: u64,
}

impl Reader {
    fn for_each_message(&mut self, mut take: impl FnMut(Entry) -> Outcome) -> Outcome {
        loop {
            let batch = self.image.next_messages(&mut self.stream, BATCH_BYTES)?;
            if batch.is_empty() {
                return Ok(());
            }
            self.count += batch.len() as u64;
            batch.into_iter().try_for_each(&mut take)?;
        }
    }
}

fn print_messages(reader: &mut Reader) -> Outcome {
    let mut out = BufWriter::new(std::io::stdout().lock());
    reader.for_each_message(|entry| {
        let message = StoredMessage {
            subject: String::from_utf8_lossy(&entry.name).into_owned(),
            seq: entry.sequence,
            hdrs: entry.headers.into(),
            data: entry.payload.into(),
            time: api_time(Timestamp(entry.timestamp)),
        };
        serde_json::to_writer(&mut out, &message)?;
        Ok(writeln!(out)?)
    })?;
    Ok(out.flush()?)
}

fn write_backup(reader: &mut Reader, directory: &Path) -> Outcome {
    let partial = Partial::create(directory)?;
    let mut file = File::create_new(partial.path.join(ARCHIVE)).map_err(writing(directory))?;
    let (mut packer, mut packed, mut largest) = (Packer::default(), Vec::new(), 0);
    packer.write(MAGIC, &mut packed);
    reader.image.state_entry(0)?.pack(&mut packer, &mut packed);
    for number in 0..reader.image.consumers() {
        reader.image.consumer_entry(number, 0)?.pack(&mut packer, &mut packed);
    }
    reader.for_each_message(|entry| {
        largest = largest.max(entry.headers.len() + entry.payload.len());
        entry.pack(&mut packer, &mut packed);
        Ok(file.write_all(&std::mem::take(&mut packed)).map_err(writing(directory))?)
    })?;
    Entry::default().pack(&mut packer, &mut packed);
    packer.flush(&mut packed);
    file.write_all(&packed).and_then(|()| file.sync_all()).map_err(writing(directory))?;
    // Its name is taken in its own cluster, so it usually goes to a single server.
    let Image { config, state, .. } = &reader.image;
    let single = StreamConfig { num_replicas: 1, placement: None, ..config.clone() };
    write_description(&partial.path, &config.name, single, state, largest.try_into().unwrap_or(i32::MAX))?;
    partial.finish()?;
    print(&format!("Exported {} to {directory:?}.", counted(reader.count, "message")));
    Ok(())
}
