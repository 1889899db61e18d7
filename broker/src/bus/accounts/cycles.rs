//! Detects imports that would lead back to themselves.
//!
//! Delivery ends every loop anyway, so a cycle that this search misses does no harm.

use std::collections::HashSet;

use config::options::{Import, ImportKind};
use subject::transform::pattern;

/// Maximum number of imports that one search examines.
const STEPS_MAX: usize = 10_000;

/// Whether following `import` through the active imports of other accounts reaches it again.
pub(super) fn closes_cycle<'a, I: Iterator<Item = &'a Import>>(
    importer: &str,
    import: &'a Import,
    imports_of: impl Fn(&str) -> I,
) -> bool {
    let is_stream = |import: &Import| import.kind == ImportKind::Stream;
    let leads_to = |from: &Import, to: &Import| {
        is_stream(from) == is_stream(to)
            && subject::overlaps(from.subject.as_bytes(), &pattern(to.local.as_bytes()))
    };
    let (mut open, mut seen, mut steps) = (vec![import], HashSet::new(), 0);
    while let Some(current) = open.pop() {
        if current.account == importer && leads_to(current, import) {
            return true;
        }
        for next in imports_of(&current.account).take(STEPS_MAX - steps) {
            steps += 1;
            if leads_to(current, next) && seen.insert(std::ptr::from_ref(next)) {
                open.push(next);
            }
        }
    }
    false
}
