//! `myelin dead-letters`: lists, replays or discards the dead letters in a stream.
//!
//! A replay deletes a dead letter only after its stream has acknowledged the copy. The copy's id depends only on the dead
//! letter, and the stream remembers the last id of each lane. The command can therefore be killed and repeated at any point.

mod letter;
mod target;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::process::ExitCode;

use api::error::jetstream::ErrorCode;
use api::error::jetstream::SUBJECT_FULL;
use api::jetstream::response::MsgGet;
use api::jetstream::stream::StreamInfo;
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgAction, ArgMatches, Command};
use futures::future::join_all;
use serde::de::IgnoredAny;
use serde_json::json;

use self::letter::Letter;
use self::target::Target;
use crate::command::output::{Progress, counted, printable};
use crate::command::{self, ApiClient, Endpoint, EndpointFlags, RequestError, Usage, print};
use crate::loader::Loader;

const SERVERS: EndpointFlags = EndpointFlags { urls: "server", prefix: "", variable: "NATS_URL" };
/// Dead letters in flight.
const LANES: usize = 16;

/// Runs the command with the arguments after `dead-letters`.
pub fn run(arguments: &[String], loader: &dyn Loader) -> ExitCode {
    command::run(parse(arguments), async |(options, endpoint)| {
        let client = ApiClient::open(loader, endpoint, "myelin dead-letters", "server").await?;
        let mut job = Job {
            client,
            options,
            next: 1,
            done: 0,
            kept: BTreeMap::new(),
            first_lane: rand::random::<u32>().into(),
        };
        let result = job.run().await;
        job.report(result)
    })
}

fn parse(arguments: &[String]) -> Result<(ArgMatches, Endpoint), Usage> {
    let option = |name, value, help| {
        Arg::new(name).long(name).value_name(value).value_parser(NonEmptyStringValueParser::new()).help(help)
    };
    let name = |text: &str| {
        api::jetstream::name::is_valid(text).then(|| text.to_owned()).ok_or("not a stream's name")
    };
    let filter = |text: &str| {
        subject::is_valid(text.as_bytes()).then(|| text.to_owned()).ok_or("not a subject filter")
    };
    let command = Command::new("myelin dead-letters")
        .no_binary_name(true)
        .about("Lists dead letters, moves them back into their streams, or deletes them")
        .arg(
            Arg::new("action")
                .value_name("ACTION")
                .required(true)
                .value_parser(["list", "replay", "discard"]),
        )
        .arg(
            Arg::new("stream")
                .value_name("STREAM")
                .required(true)
                .value_parser(name)
                .help("The stream that stores them"),
        )
        .arg(
            option("subject", "FILTER", "Only those on this dead-letter subject")
                .default_value(">")
                .value_parser(filter),
        )
        .arg(
            option("original-subject", "FILTER", "Only those that had this subject")
                .default_value(">")
                .value_parser(filter),
        )
        .arg(option("consumer", "NAME", "Only those of this consumer"))
        .arg(option("reason", "TEXT", "Only those whose reason contains this text"))
        .arg(option("contains", "TEXT", "Only those whose payload contains this text"))
        .arg(Arg::new("force").long("force").action(ArgAction::SetTrue).help("Confirms a discard"))
        .args(SERVERS.arguments());
    let options = command::parse_arguments(command, arguments)?;
    let mut endpoint = SERVERS.read(&options, &|name| std::env::var(name).ok());
    endpoint.urls.get_or_insert_with(|| "localhost".to_owned());
    if options.get_one::<String>("action").is_some_and(|action| action == "discard")
        && !options.get_flag("force")
    {
        return Err(Usage::error(
            "discard deletes the matching dead letters for good; check them with list, then add --force",
        ));
    }
    Ok((options, endpoint))
}

struct Job<'a> {
    client: ApiClient,
    options: &'a ArgMatches,
    /// The next sequence to read.
    next: u64,
    done: u64,
    /// The dead letters that cannot be replayed, by reason: their number and the first sequence.
    kept: BTreeMap<&'static str, (u64, u64)>,
    first_lane: u64,
}

impl<'a> Job<'a> {
    /// Empty if it is not set.
    fn option(&self, name: &str) -> &'a str {
        self.options.get_one::<String>(name).map_or("", String::as_str)
    }

    async fn run(&mut self) -> Result<(), String> {
        let (action, stream, mut progress) = (self.option("action"), self.option("stream"), Progress::new());
        let StreamInfo { config, state, .. } =
            self.client.request(&format!("STREAM.INFO.{stream}"), "".into()).await?;
        if action != "list" && (config.deny_delete || config.sealed) {
            return Err("it does not allow deleting messages; source them into a stream that does".into());
        }
        // A message that fails again is left to the next run.
        while self.next <= state.last_seq {
            let letters = self.read(state.last_seq).await?;
            match action {
                "replay" => self.replay(letters).await?,
                "discard" => self.count(join_all(letters.iter().map(|letter| self.delete(letter))).await)?,
                _ => {
                    letters.iter().for_each(|letter| self.list(letter));
                    continue;
                }
            }
            progress.show(format!(
                "{} done, at sequence {} of {}",
                self.done,
                state.last_seq.min(self.next),
                state.last_seq
            ));
        }
        Ok(())
    }

    /// The matching ones of the next messages.
    async fn read(&mut self, last: u64) -> Result<Vec<Letter>, RequestError> {
        let (path, mut letters) = (format!("STREAM.MSG.GET.{}", self.option("stream")), Vec::new());
        for _ in 0..LANES {
            let request = json!({"seq": self.next, "next_by_subj": self.option("subject")}).to_string();
            let found = match self.client.request::<MsgGet>(&path, request.into()).await {
                Err(RequestError::Api(error)) if ErrorCode::NO_MESSAGE_FOUND.is(&error) => None,
                found => found?.message.filter(|message| message.seq <= last),
            };
            self.next = found.as_ref().map_or(last, |message| message.seq) + 1;
            let Some(message) = found else { break };
            letters.extend(Letter::of(message).filter(|letter| self.matches(letter)));
        }
        Ok(letters)
    }

    fn matches(&self, letter: &Letter) -> bool {
        subject::matches(letter.origin("Subject").as_bytes(), self.option("original-subject").as_bytes())
            && ["", letter.origin("Consumer")].contains(&self.option("consumer"))
            && letter.reason().contains(self.option("reason"))
            && String::from_utf8_lossy(&letter.message.data).contains(self.option("contains"))
    }

    fn list(&mut self, letter: &Letter) {
        let [stream, consumer, subject] = ["Stream", "Consumer", "Subject"].map(|name| letter.origin(name));
        print(&printable(&format!(
            "{}  {stream}/{consumer}  {subject}  {}",
            letter.message.seq,
            letter.reason()
        )));
        self.done += 1;
    }

    async fn replay(&mut self, letters: Vec<Letter>) -> Result<(), String> {
        let (mut targets, mut admitted, mut result) = (BTreeMap::new(), Vec::new(), Ok(()));
        for letter in &letters {
            let (stream, consumer) = (letter.origin("Stream"), letter.origin("Consumer"));
            let target = match targets.entry((stream, consumer)) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(Target::find(&self.client, stream, consumer).await?),
            };
            if let Err(reason) =
                target.as_ref().map_or(Err("the consumer no longer exists"), |own| own.check(letter))
            {
                self.keep(letter, reason);
                continue;
            }
            admitted.push(letter);
            // The stream's consumers share its limits.
            let of_stream =
                Vec::from_iter(admitted.iter().copied().filter(|own| own.origin("Stream") == stream));
            if !target.as_ref().is_some_and(|own| own.has_room(&of_stream)) {
                admitted.pop();
                result = Err(format!(
                    "the limits of {stream:?} would remove unfinished messages; let its workers catch up"
                ));
                break;
            }
        }
        self.move_back(&admitted).await.and(result)
    }

    /// An error means that a copy may be stored while its dead letter exists, so the lanes must not be used again.
    async fn move_back(&mut self, letters: &[&Letter]) -> Result<(), String> {
        let (this, mut moves) = (&*self, Vec::new());
        for (letter, lane) in letters.iter().zip(self.first_lane..) {
            let (headers, body) =
                (letter.replay_headers(this.option("stream"), lane), letter.message.data.clone().into());
            let sent =
                this.client.publish(letter.origin("Stream"), letter.origin("Subject"), &headers, body).await;
            moves.push(async move {
                let Ok(ack) = sent else {
                    return Ok(Some("it exceeds max_payload, or has an invalid header"));
                };
                match ack.await {
                    Ok(()) => this.delete(letter).await.map(|()| None),
                    Err(RequestError::Api(error))
                        if error.code == 400 || error.description == SUBJECT_FULL =>
                    {
                        Ok(Some("the stream rejects its size, subject or headers"))
                    }
                    Err(error) => Err(format!("dead letter {}: {}", letter.message.seq, String::from(error))),
                }
            });
        }
        let mut results = Vec::new();
        for (letter, outcome) in letters.iter().zip(join_all(moves).await) {
            match outcome {
                Ok(Some(reason)) => self.keep(letter, reason),
                other => results.push(other.map(drop)),
            }
        }
        self.count(results)
    }

    fn keep(&mut self, letter: &Letter, reason: &'static str) {
        self.kept.entry(reason).or_insert((0, letter.message.seq)).0 += 1;
    }

    async fn delete(&self, letter: &Letter) -> Result<(), String> {
        let (stream, seq) = (self.option("stream"), letter.message.seq);
        let request = async |verb, body: serde_json::Value| {
            self.client
                .request::<IgnoredAny>(&format!("STREAM.MSG.{verb}.{stream}"), body.to_string().into())
                .await
        };
        let Err(error) = request("DELETE", json!({"seq": seq, "no_erase": true})).await else {
            return Ok(());
        };
        // A repeated request or another replay may have deleted it.
        match request("GET", json!({"seq": seq})).await {
            Err(RequestError::Api(error)) if ErrorCode::NO_MESSAGE_FOUND.is(&error) => Ok(()),
            _ => Err(format!("cannot delete dead letter {seq}: {}", String::from(error))),
        }
    }

    fn count(&mut self, results: Vec<Result<(), String>>) -> Result<(), String> {
        self.done += results.iter().flatten().count() as u64;
        results.into_iter().collect()
    }

    fn report(&self, result: Result<(), String>) -> Result<(), String> {
        print(&format!("{} {}ed", counted(self.done, "dead letter"), self.option("action")));
        for (reason, (count, first)) in &self.kept {
            print(&format!("{count} kept, the first at sequence {first}: {reason}"));
        }
        match result {
            Err(error) => Err(printable(&format!(
                "stream {:?}: {error}. The command is safe to repeat.",
                self.option("stream")
            ))),
            Ok(()) if self.kept.is_empty() => Ok(()),
            Ok(()) => Err("some dead letters were kept; publish them yourself, or discard them".into()),
        }
    }
}
