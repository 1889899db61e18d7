//! Schedules after the clocks have been wrong for a moment.

use serde_json::json;

use super::testbed::Testbed;
use crate::message::{ACCOUNT, Message};
use crate::time::{SECOND, api_time};

#[test]
fn a_schedule_fires_at_the_time_that_it_names_after_a_step_in_either_direction() {
    for offset in [7200, -7200] {
        let mut bed = Testbed::new(3);
        bed.create_stream("S", 1, json!({"allow_msg_schedules": true, "allow_rollup_hdrs": true}));
        let step = |bed: &mut Testbed, seconds: i64| {
            bed.world().hardware.iter_mut().for_each(|own| own.clock_offset = seconds * SECOND.cast_signed());
            bed.run_for(4 * SECOND);
        };
        let schedule = |bed: &mut Testbed| {
            let due = json!(api_time(bed.now() + 20 * SECOND));
            let headers = format!(
                "NATS/1.0\r\nNats-Schedule: @at {}\r\nNats-Schedule-Target: S.job\r\n\r\n",
                due.as_str().unwrap()
            );
            let ticket = bed.send(0, ACCOUNT, Message { headers, ..Message::new("S.plan", "") });
            assert_eq!(bed.wait(ticket)["seq"], 1);
        };
        let has_fired =
            |bed: &mut Testbed| bed.api(0, ACCOUNT, "STREAM.INFO.S", "")["state"]["last_seq"] == 2;
        step(&mut bed, offset);
        if offset > 0 {
            step(&mut bed, 0);
        }
        schedule(&mut bed);
        bed.run_for(if offset > 0 { 18 } else { 30 } * SECOND);
        assert!(!has_fired(&mut bed), "{offset}");
        step(&mut bed, 0);
        assert!(bed.run_until(3 * SECOND, has_fired), "{offset}");
    }
}
