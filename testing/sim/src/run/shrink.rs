//! Shortens a script for as long as it fails in the same way.

use super::script::Script;

/// Removes ever smaller runs of steps, then options and pauses, until `fails` lets nothing more go.
pub(super) fn shrink(mut script: Script, fails: impl Fn(&Script) -> bool) -> Script {
    let attempt = |script: &mut Script, change: &dyn Fn(&mut Script)| {
        let mut candidate = script.clone();
        change(&mut candidate);
        fails(&candidate).then(|| *script = candidate).is_some()
    };
    let mut length = script.steps.len().next_power_of_two();
    loop {
        let (before, mut end) = (script.steps.len() + script.settings.len(), script.steps.len());
        while end > 0 {
            let start = end.saturating_sub(length);
            attempt(&mut script, &|own| drop(own.steps.drain(start..end)));
            end = start;
        }
        if length > 1 {
            length /= 2;
            continue;
        }
        for setting in script.settings.clone() {
            attempt(&mut script, &|own| _ = own.settings.remove(&setting));
        }
        if script.steps.len() + script.settings.len() == before {
            break;
        }
    }
    for index in 0..script.steps.len() {
        if script.steps[index].pause > 0 {
            attempt(&mut script, &|own| own.steps[index].pause = 0);
        }
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::generator::Generator;
    use crate::run::setting::Setting;

    #[test]
    fn only_the_steps_and_options_that_matter_remain() {
        let fails = |script: &Script| {
            let audits = script.steps.iter().filter(|step| step.action.name == "audit");
            audits.count() >= 2 && script.settings.contains(&Setting::Backups)
        };
        let script = shrink(Generator::script(1, 3, true), fails);
        assert_eq!(Vec::from_iter(script.steps.iter().map(|step| step.action.name)), ["audit"; 2]);
        assert_eq!(Vec::from_iter(script.settings), [Setting::Backups]);
    }
}
