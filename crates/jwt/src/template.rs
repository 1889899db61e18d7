//! Expands the permission templates of scoped signing keys, such as `users.{{name()}}.>`.
//!
//! A rule that cannot be expanded never widens access: an allow rule is dropped, and a deny rule is an error.

use crate::issues::shorten;
use crate::{AccountClaims, Permission, UserAccess, UserClaims, UserScope};

/// Maximum number of rules that one list may expand to, as in nats-server.
const RULES_MAX: usize = 4096;
/// Maximum total size of those rules.
const BYTES_MAX: usize = 1024 * 1024;

/// A template cannot be applied to a user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// A placeholder names no known function.
    #[error("permission template uses the unknown function {0:?}")]
    Function(String),
    /// A deny rule needs a tag that is missing, or does not expand to a subject.
    #[error("deny rule {0:?} of the permission template does not expand to a valid subject")]
    Deny(String),
    /// A list expands beyond the limits.
    #[error("permission template expands to more than {RULES_MAX} rules or {BYTES_MAX} bytes")]
    TooLarge,
}

impl UserScope {
    /// The permissions and limits of a user that this scope's key signed.
    pub fn apply(&self, user: &UserClaims, account: &AccountClaims) -> Result<UserAccess, TemplateError> {
        let context = Context { user, account };
        let mut access = self.template.clone();
        for side in [&mut access.permissions.publish, &mut access.permissions.subscribe] {
            let allow = context.expand_list(&side.allow, false)?;
            let mut deny = context.expand_list(&side.deny, true)?;
            // An empty allow list would allow everything.
            if allow.is_empty() && !side.allow.is_empty() {
                deny.push(">".to_owned());
            }
            *side = Permission { allow, deny };
        }
        Ok(access)
    }
}

struct Context<'a> {
    user: &'a UserClaims,
    account: &'a AccountClaims,
}

/// A rule split at its placeholders.
#[derive(Default)]
struct Rule<'a> {
    /// Literal text, and the index in `variables` of the placeholder that follows it.
    parts: Vec<(&'a str, usize)>,
    tail: &'a str,
    /// The distinct placeholders with their values. A repeated placeholder has the same value in each place.
    variables: Vec<(&'a str, Vec<&'a str>)>,
}

impl<'a> Context<'a> {
    fn expand_list(&self, list: &'a [String], is_deny: bool) -> Result<Vec<String>, TemplateError> {
        let (mut expanded, mut rules_left, mut bytes_left) = (Vec::new(), RULES_MAX, BYTES_MAX);
        for text in list {
            let rule = self.parse(text)?;
            let count =
                rule.variables.iter().fold(1, |count, (_, values)| values.len().saturating_mul(count));
            if !rule.variables.is_empty() {
                rules_left = rules_left.checked_sub(count).ok_or(TemplateError::TooLarge)?;
            }
            let before = expanded.len();
            for combination in 0..count {
                expanded.extend(rule.render(combination, &mut bytes_left)?);
            }
            if is_deny && expanded.len() - before < count.max(1) {
                return Err(TemplateError::Deny(shorten(text.clone())));
            }
        }
        Ok(expanded)
    }

    fn parse(&self, text: &'a str) -> Result<Rule<'a>, TemplateError> {
        const VARIABLES_MAX: usize = 64;
        let mut rule = Rule { tail: text, ..Rule::default() };
        while let Some((literal, rest)) = rule.tail.split_once("{{")
            && let Some((function, tail)) = rest.split_once("}}")
        {
            let known = rule.variables.iter().position(|(name, _)| *name == function);
            rule.parts.push((literal, known.unwrap_or(rule.variables.len())));
            if known.is_none() {
                rule.variables.push((function, self.values(function.trim())?));
            }
            if rule.variables.len() > VARIABLES_MAX {
                return Err(TemplateError::TooLarge);
            }
            rule.tail = tail;
        }
        Ok(rule)
    }

    fn values(&self, function: &str) -> Result<Vec<&'a str>, TemplateError> {
        let call = function.to_lowercase();
        let tagged = |tags: &'a [String], name: &str| {
            tags.iter().filter_map(|tag| tag.strip_prefix(name)?.strip_prefix(':')).collect()
        };
        Ok(match call.strip_suffix(')').and_then(|call| call.split_once('(')) {
            Some(("name", "")) => vec![&self.user.name],
            Some(("subject", "")) => vec![&self.user.subject],
            Some(("account-name", "")) => vec![&self.account.name],
            Some(("account-subject", "")) => vec![&self.account.subject],
            Some(("tag", name)) => tagged(&self.user.nats.tags, name),
            Some(("account-tag", name)) => tagged(&self.account.nats.tags, name),
            _ => return Err(TemplateError::Function(shorten(function.to_owned()))),
        })
    }
}

impl Rule<'_> {
    /// The rule for one combination of values, or `None` if it is not a subject with an optional queue group.
    fn render(
        &self,
        mut combination: usize,
        bytes_left: &mut usize,
    ) -> Result<Option<String>, TemplateError> {
        let mut chosen = Vec::with_capacity(self.variables.len());
        for (_, values) in &self.variables {
            chosen.push(values[combination % values.len()]);
            combination /= values.len();
        }
        let pieces =
            || self.parts.iter().flat_map(|(literal, at)| [*literal, chosen[*at]]).chain([self.tail]);
        // Each piece counts, so that empty values cannot make the work unbounded.
        let size = pieces().fold(0, |size: usize, piece| size.saturating_add(piece.len().max(1)));
        *bytes_left = bytes_left.checked_sub(size).ok_or(TemplateError::TooLarge)?;
        let text: String = pieces().collect();
        // White space in a value would turn the rest of the subject into a queue group, and a wildcard would cover
        // the subjects of other users.
        let is_plain =
            |value: &&str| !value.contains(char::is_whitespace) && !subject::has_wildcard(value.as_bytes());
        let is_valid =
            chosen.iter().all(is_plain) && text.splitn(2, ' ').all(|part| subject::is_valid(part.as_bytes()));
        Ok(is_valid.then_some(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(allow: &[&str], deny: &[&str], name: &str, tags: &[&str]) -> Result<Permission, TemplateError> {
        let owned = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect();
        let (mut user, mut account) = (UserClaims::new("U"), AccountClaims::new("A"));
        (user.name, user.nats.tags) = (name.to_owned(), owned(tags));
        (account.name, account.nats.tags) = ("shop".to_owned(), owned(&["region:eu"]));
        let mut scope = UserScope::default();
        scope.template.permissions.subscribe = Permission { allow: owned(allow), deny: owned(deny) };
        Ok(scope.apply(&user, &account)?.permissions.subscribe)
    }

    #[test]
    fn every_function_expands() {
        let rules = [
            "{{name()}}.{{ Subject() }}.{{account-name()}}.{{account-subject()}}",
            "{{account-tag(region)}}.{{tag(Team)}}.{{tag(Team)}}",
            "jobs {{name()}}",
        ];
        let expanded = apply(&rules, &[], "ann", &["team:a", "team:b", "teams:c"]).unwrap();
        assert_eq!(expanded.allow, ["ann.U.shop.A", "eu.a.a", "eu.b.b", "jobs ann"]);
    }

    #[test]
    fn a_rule_that_does_not_expand_never_widens_access() {
        let names = ["", "x y", "*", ">", "x.*", "*.x"].map(|name| ("a.{{name()}}", name));
        for (rule, name) in names.into_iter().chain([("a.{{tag(x)}}", "ann")]) {
            let expanded = apply(&[rule], &[], name, &[]).unwrap();
            assert_eq!(expanded, Permission { allow: Vec::new(), deny: vec![">".to_owned()] });
            assert_eq!(apply(&[], &[rule], name, &[]), Err(TemplateError::Deny(rule.to_owned())));
        }
        assert_eq!(apply(&["{{id()}}"], &[], "", &[]), Err(TemplateError::Function("id()".to_owned())));
    }

    #[test]
    fn expansion_is_limited() {
        let tags: Vec<String> = (0..64).flat_map(|n| [format!("a:{n}"), format!("b:{n}")]).collect();
        let tags: Vec<&str> = tags.iter().map(String::as_str).collect();
        let rule = "{{tag(a)}}.{{tag(b)}}";
        assert_eq!(apply(&[rule], &[], "", &tags).unwrap().allow.len(), RULES_MAX);
        assert_eq!(apply(&[rule, "{{tag(a)}}"], &[], "", &tags), Err(TemplateError::TooLarge));
        let long = format!("{rule}.{{{{name()}}}}");
        assert_eq!(apply(&[&long], &[], &"n".repeat(300), &tags), Err(TemplateError::TooLarge));
    }
}
