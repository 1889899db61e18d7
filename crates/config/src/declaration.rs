//! Declares the options of a block once, for decoding, reloads and the manual.
//!
//! ```text
//! /// The text in the manual.
//! key ["name", "alias"], RESTART, ["type in the manual", "default in the manual"]
//!     => field: Type = default, read: parser, reported: "NameInReloadErrors";
//! ```
//!
//! - `RESTART` rejects a reload that changes the option, and `HOT` accepts it. `BLOCK` follows the enclosing block.
//! - A parser is a `fn(&Field, &mut Report) -> Option<T>`. `None` keeps the default, after an error too.
//! - Without `= default`, the type's default applies.
//! - `reported` is for options that nats-server has, whose errors use its name for them. Otherwise errors name the key.
//! - A key without `read`, or without a field, is decoded by hand in [`crate::decode`].
//! - `optional` in place of `key` ignores a value that is `false`, zero or empty.

use crate::field::{Field, Report};
use crate::key::Key;
use crate::show::Show;

/// A block that [`options!`] has declared.
pub(crate) trait Declared {
    /// In the order of the manual.
    const KEYS: &[Key];

    /// Decodes an entry of the block. Returns false if its key has no parser.
    fn read(&mut self, field: &Field<'_>, report: &mut Report) -> bool;

    /// Decodes an entry whose key no code decodes by hand.
    fn read_known(&mut self, field: &Field<'_>, report: &mut Report) {
        assert!(self.read(field, report), "key {} is declared without a parser", field.name());
    }

    /// The fields in which `new` differs.
    fn differences<'a>(&'a self, new: &'a Self) -> Vec<Difference<'a>>;
}

/// A changed field.
pub(crate) struct Difference<'a> {
    /// The name of its key.
    pub(crate) name: &'static str,
    /// Its name in the errors of a reload.
    pub(crate) reported: &'static str,
    pub(crate) old: &'a dyn Show,
    pub(crate) new: &'a dyn Show,
}

/// Stores the result of a parser. It also gives a closure the types of its parameters.
pub(crate) fn read<'a, T, U: Into<T>>(
    slot: &mut T,
    parse: impl FnOnce(&Field<'a>, &mut Report) -> Option<U>,
    field: &Field<'a>,
    report: &mut Report,
) {
    if let Some(value) = parse(field, report) {
        *slot = value.into();
    }
}

/// The first of its arguments.
macro_rules! first {
    ($value:expr $(, $other:expr)*) => {
        $value
    };
}
pub(crate) use first;

macro_rules! options {
    ($(#[$attribute:meta])* pub struct $block:ident in $section:ident {$(
        $(#[doc = $help:literal])+
        $kind:ident [$name:literal $(, $alias:literal)*], $class:ident, [$type_text:literal, $default_text:literal]
        $(=> $field:ident: $type:ty $(= $default:expr)? $(, read: $parse:expr)? $(, reported: $reported:literal)?)*;
    )+}) => {
        $(#[$attribute])*
        pub struct $block {
            $($(#[doc = concat!("`", $name, "`.")] pub $field: $type,)*)+
        }

        impl Default for $block {
            fn default() -> Self {
                Self { $($($field: crate::declaration::first!($($default,)? Default::default()),)*)+ }
            }
        }

        impl crate::declaration::Declared for $block {
            const KEYS: &[crate::key::Key] = &[$(crate::key::$kind(
                crate::key::Section::$section,
                $name,
                &[$($alias),*],
                crate::key::$class,
                [$type_text, $default_text, concat!($($help),+).trim_ascii_start()],
            ),)+];

            fn read(&mut self, field: &crate::field::Field<'_>, report: &mut crate::field::Report) -> bool {
                match field.name() {
                    $($($($name => crate::declaration::read(&mut self.$field, $parse, field, report),)?)*)+
                    _ => return false,
                }
                true
            }

            fn differences<'a>(&'a self, new: &'a Self) -> Vec<crate::declaration::Difference<'a>> {
                let all = [$($((self.$field != new.$field).then_some(crate::declaration::Difference {
                    name: $name,
                    reported: crate::declaration::first!($($reported,)? $name),
                    old: &self.$field,
                    new: &new.$field,
                }),)*)+];
                all.into_iter().flatten().collect()
            }
        }
    };
}
pub(crate) use options;
