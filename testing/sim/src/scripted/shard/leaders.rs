//! Leaders spread out after a restart, without the option `rebalance`.

use serde_json::json;

use crate::scripted::testbed::Testbed;
use crate::time::SECOND;

#[test]
fn idle_leaders_return_to_a_restarted_server_and_busy_ones_stay() {
    let mut bed = Testbed::new(3);
    let names = Vec::from_iter((0..9).map(|number| format!("S{number}")));
    names.iter().for_each(|name| _ = bed.create_stream(name, 3, json!({})));
    let counts = |bed: &mut Testbed| {
        [0, 1, 2].map(|server| names.iter().filter(|name| bed.leader(name) == Some(server)).count())
    };
    // The second restart needs the same handovers again.
    for _ in 0..2 {
        bed.stop(2);
        bed.run_for(5 * SECOND);
        bed.start(2);
        for _ in 0..150 {
            names.iter().for_each(|name| _ = bed.publish(0, name, 1));
            bed.run_for(SECOND / 10);
        }
        assert_eq!(counts(&mut bed)[2], 0);
        let elections = bed.elections();
        bed.run_for(15 * SECOND);
        assert_eq!((counts(&mut bed), bed.elections() - elections), ([3; 3], 3));
    }
}
