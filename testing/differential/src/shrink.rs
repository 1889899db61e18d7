//! Shortens a sequence for as long as it shows the same kind of difference.
//!
//! A difference costs a full wait, so each round tries many candidates side by side: first every single removal, then
//! more and more of the harmless ones together.

use crate::step::Step;

const ROUNDS_MAX: usize = 8;

/// The index of a step, and one of its fields or else the whole step.
type Removal = (usize, Option<String>);

/// `differs` runs candidates, and says of each whether it shows the difference.
pub(crate) async fn shrink(
    mut steps: Vec<Step>,
    differs: impl AsyncFn(&[Vec<Step>]) -> Vec<bool>,
) -> Vec<Step> {
    let mut drops_fields = false;
    for _ in 0..ROUNDS_MAX {
        let mut removals = Vec::from_iter((0..steps.len()).rev().map(|index| (index, None)));
        for (index, step) in steps.iter().enumerate().filter(|_| drops_fields) {
            removals.extend(step.fields.keys().map(|name| (index, Some(name.clone()))));
        }
        let singles = Vec::from_iter(removals.chunks(1).map(|removal| without(&steps, removal)));
        let mut results = differs(&singles).await.into_iter();
        removals.retain(|_| results.next() == Some(true));
        if removals.is_empty() && drops_fields {
            break;
        }
        // Two removals may be harmless only apart. The longest prefix that still differs ends before such a one.
        let mut accepted = 0;
        while accepted < removals.len() {
            let prefixes =
                Vec::from_iter((accepted..removals.len()).map(|last| without(&steps, &removals[..=last])));
            accepted +=
                differs(&prefixes).await.iter().rposition(|differs| *differs).map_or(0, |last| last + 1);
            if accepted < removals.len() {
                removals.remove(accepted);
            }
        }
        (steps, drops_fields) = (without(&steps, &removals), true);
    }
    steps
}

fn without(steps: &[Step], removals: &[Removal]) -> Vec<Step> {
    let mut steps = Vec::from_iter(steps.iter().cloned().map(Some));
    for (index, field) in removals {
        match (&mut steps[*index], field) {
            (Some(step), Some(name)) => drop(step.fields.remove(name)),
            (step, _) => *step = None,
        }
    }
    steps.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generator::generate;
    use crate::step::Action;

    #[tokio::test]
    async fn only_the_steps_and_fields_that_matter_remain() {
        let differs = |steps: &Vec<Step>| steps.iter().filter(|step| step.has("batch")).count() >= 2;
        let steps = shrink(generate(1), async |all| all.iter().map(differs).collect()).await;
        assert_eq!(
            Vec::from_iter(steps.iter().map(|step| (step.action, step.fields.len()))),
            [(Action::Pull, 1); 2]
        );
    }
}
