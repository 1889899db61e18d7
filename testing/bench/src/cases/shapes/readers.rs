//! Filtered consumers that are behind by different amounts, compared with one such consumer.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::json;

use super::{Orders, Rig, VALUE_BYTES, create_consumer, process};
use crate::cases::table::nanoseconds;
use crate::frames::publish;
use crate::measure::{Processes, Unit, call_read_bytes, peak_rss, thread_times};
use crate::script::printable;
use crate::session::Session;

/// The messages of one pull. The readers pull in turn, and only one pull is open at a time.
const BATCH: u64 = 10;

#[derive(Clone, Copy)]
enum Filter {
    /// It covers the stream's subjects.
    All,
    /// It matches all messages but one.
    Dense,
    /// It matches one group of subjects.
    Sparse,
}

struct Readers {
    orders: Orders,
    filter: Filter,
    /// The position of each reader's next message.
    positions: Vec<u64>,
}

pub(super) fn run(rig: &mut Rig<'_>) -> Result<()> {
    let (orders, count, time) =
        (Orders::new(rig.settings), rig.settings.shapes.readers, rig.settings.duration);
    rig.row("fill", Unit::Bytes, |server, session, _| {
        orders.fill(session, json!({"max_consumers": count}), VALUE_BYTES)?;
        Ok(peak_rss(process(server))? as f64)
    })?;
    for (name, filter) in
        [("filter for all", Filter::All), ("dense filter", Filter::Dense), ("sparse filter", Filter::Sparse)]
    {
        rig.row(name, Unit::Nanoseconds, |server, session, row| {
            let mut cost =
                |count| Readers::create(session, orders, filter, count)?.cost(session, process(server), time);
            let ((one, _), (many, bytes)) = (cost(1)?, cost(count)?);
            row.add("one reader", Unit::Nanoseconds, one);
            row.add("times one reader", Unit::Factor, many / one);
            row.add_bytes("read calls each", bytes);
            row.add_bytes("peak RSS", peak_rss(process(server))?);
            Ok(many)
        })?;
    }
    Ok(())
}

impl Readers {
    /// Spreads the readers over the older half of the stream.
    fn create(session: &mut Session, orders: Orders, filter: Filter, count: u64) -> Result<Self> {
        let positions = Vec::from_iter((0..count).map(|number| number * (orders.messages / 2 / count + 1)));
        for (number, position) in positions.iter().enumerate() {
            let subjects = match filter {
                Filter::All => "O.>".to_owned(),
                Filter::Dense => "O.order.>".to_owned(),
                Filter::Sparse => format!("O.order.{}.*", position % Orders::GROUPS),
            };
            let config = json!({"filter_subject": subjects, "deliver_policy": "by_start_sequence", "opt_start_seq": position + 1});
            create_consumer(session, "O", &format!("c{number}"), config)?;
        }
        Ok(Self { orders, filter, positions })
    }

    fn stride(&self) -> u64 {
        if matches!(self.filter, Filter::Sparse) { Orders::GROUPS } else { 1 }
    }

    /// The CPU time and the bytes read for one delivery, after a first round. Then it deletes the readers.
    fn cost(mut self, session: &mut Session, process: Processes, time: Duration) -> Result<(f64, u64)> {
        let cpu_time =
            || Ok::<Duration, anyhow::Error>(thread_times(process)?.iter().map(|own| own.time).sum());
        self.pull_in_turn(session)?;
        let (cpu, bytes, started, mut deliveries) =
            (cpu_time()?, call_read_bytes(process)?, Instant::now(), 0);
        let (reach, end) = (BATCH * self.stride(), self.orders.messages);
        while started.elapsed() < time && self.positions.iter().all(|position| position + reach <= end) {
            self.pull_in_turn(session)?;
            deliveries += BATCH * self.positions.len() as u64;
        }
        ensure!(deliveries > 0, "the stream is too short for its readers; raise --messages");
        let (cpu, bytes) = (cpu_time()?.saturating_sub(cpu), call_read_bytes(process)? - bytes);
        for number in 0..self.positions.len() {
            session.request(&format!("$JS.API.CONSUMER.DELETE.O.c{number}"), "")?;
        }
        Ok((nanoseconds(cpu) / deliveries as f64, bytes / deliveries))
    }

    fn pull_in_turn(&mut self, session: &mut Session) -> Result<()> {
        let (reply, stride) = (format!("{}.pull", session.inbox()), self.stride());
        let pull = json!({"batch": BATCH}).to_string();
        for (number, position) in self.positions.iter_mut().enumerate() {
            session.send(&publish(
                &format!("$JS.API.CONSUMER.MSG.NEXT.O.c{number}"),
                Some(&reply),
                pull.as_bytes(),
            ))?;
            let end = *position + BATCH * stride;
            while *position < end {
                session.read(|frame| {
                    let is_right = frame.subject == self.orders.subject(*position).as_bytes();
                    ensure!(is_right, "instead of sequence {}, message {}", *position + 1, printable(&frame));
                    *position += stride;
                    Ok(())
                })?;
            }
        }
        Ok(())
    }
}
