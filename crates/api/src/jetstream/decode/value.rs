//! Deserializers that apply Go's rules to JSON text. serde_json has checked its syntax before.

use std::borrow::Cow;
use std::fmt::{self, Display};
use std::str::FromStr;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{Deserializer, Error, IgnoredAny, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;

use super::Mode;
use crate::jetstream::quote;

/// The deepest nesting of known fields. It bounds the recursion into a type that contains itself.
pub(super) const DEPTH_MAX: u8 = 32;
/// The one enum whose values may have any letter case.
const CASELESS_ENUM: &str = "Discard";
/// The first byte of a surrogate in WTF-8.
const SURROGATE_START: u8 = 0xed;

/// Why well-formed JSON does not fit a type.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    /// Clients detect older servers by this text, so it is that of nats-server.
    #[error("json: unknown field {}", quote::double(.0.as_bytes()))]
    UnknownField(String),
    #[error("{0}")]
    Invalid(String),
}

impl Error for Fault {
    fn custom<T: Display>(text: T) -> Self {
        Self::Invalid(text.to_string())
    }
}

/// The top-level values of a request, which are read into one struct.
pub(super) struct Body<'a> {
    /// Without surrounding white space.
    pub(super) values: &'a [&'a str],
    pub(super) mode: Mode,
    /// Fields that the struct lacks, but that are no error.
    pub(super) ignored: &'a [&'a str],
}

impl<'de> Deserializer<'de> for Body<'_> {
    type Error = Fault;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Fault> {
        Err(Fault::custom("a request must be read into a struct"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        let mut found = Vec::new();
        for text in self.values {
            Value { text, mode: self.mode, depth: 0 }.find_fields(fields, self.ignored, &mut found)?;
        }
        visitor.visit_map(MapDeserializer::new(found.into_iter()))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

/// One value, without surrounding white space.
#[derive(Clone, Copy)]
struct Value<'a> {
    text: &'a str,
    mode: Mode,
    depth: u8,
}

impl<'a> Value<'a> {
    fn is_null(self) -> bool {
        self.text == "null"
    }

    fn mismatch(self, expected: impl Display) -> Fault {
        let found = match self.text.as_bytes().first() {
            Some(b'{') => "an object",
            Some(b'[') => "an array",
            Some(b'"') => "a string",
            _ => self.text,
        };
        Fault::custom(format_args!("expected {expected}, found {found:.64}"))
    }

    /// Parses a boolean or an integer. serde_json would take `-0` for a float.
    fn parse<T: FromStr + Default>(self, expected: &str) -> Result<T, Fault> {
        if self.is_null() { Ok(T::default()) } else { self.text.parse().map_err(|_| self.mismatch(expected)) }
    }

    fn string(self) -> Result<Cow<'a, str>, Fault> {
        match self.text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            Some(inner) if !inner.contains('\\') => Ok(inner.into()),
            Some(_) => {
                let string = serde_json::Deserializer::from_str(self.text).deserialize_bytes(LossyString);
                string.map(Cow::Owned).map_err(Fault::custom)
            }
            None if self.is_null() => Ok("".into()),
            None => Err(self.mismatch("a string")),
        }
    }

    /// The values after the bracket `open`, including the keys of an object. `null` has none.
    fn children(self, open: char, expected: &str) -> Result<impl Iterator<Item = Self>, Fault> {
        let inner = if self.is_null() { Some("") } else { self.text.strip_prefix(open) };
        let mut rest = inner.ok_or_else(|| self.mismatch(expected))?;
        if self.depth == DEPTH_MAX {
            return Err(Fault::custom(format_args!("nested deeper than {DEPTH_MAX} levels")));
        }
        Ok(std::iter::from_fn(move || {
            rest = rest.trim_ascii_start();
            rest = rest.strip_prefix([',', ':']).unwrap_or(rest).trim_ascii_start();
            if rest.starts_with([']', '}']) {
                return None;
            }
            let mut stream = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
            stream.next()?.ok()?;
            let text;
            (text, rest) = rest.split_at(stream.byte_offset());
            Some(Self { text, mode: self.mode, depth: self.depth + 1 })
        }))
    }

    fn entries(self) -> Result<impl Iterator<Item = (Self, Self)>, Fault> {
        let mut children = self.children('{', "an object")?;
        Ok(std::iter::from_fn(move || children.next().zip(children.next())))
    }

    /// Adds the object's values for `fields` to `found`. Each replaces an earlier one, unless it is `null`.
    fn find_fields(
        self,
        fields: &[&'static str],
        ignored: &[&str],
        found: &mut Vec<(&'static str, Self)>,
    ) -> Result<(), Fault> {
        for (key, value) in self.entries()? {
            let key = key.string()?;
            let is_key = |name: &&str| name.eq_ignore_ascii_case(&key);
            if let Some(field) = fields.iter().copied().find(is_key) {
                match found.iter_mut().find(|(name, _)| *name == field) {
                    Some(_) if value.is_null() => {}
                    Some((_, earlier)) => *earlier = value,
                    None => found.push((field, value)),
                }
            } else if self.mode == Mode::Strict && !ignored.iter().any(is_key) {
                return Err(Fault::UnknownField(key.into_owned()));
            }
        }
        Ok(())
    }
}

impl IntoDeserializer<'_, Fault> for Value<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Value<'_> {
    type Error = Fault;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.text.as_bytes().first() {
            Some(b'n') => visitor.visit_unit(),
            Some(b't' | b'f') => self.deserialize_bool(visitor),
            Some(b'"') => self.deserialize_str(visitor),
            Some(b'[') => self.deserialize_seq(visitor),
            Some(b'{') => self.deserialize_map(visitor),
            _ => self.deserialize_i64(visitor),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_bool(self.parse("true or false")?)
    }

    fn deserialize_i32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_i32(self.parse("a 32-bit integer")?)
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_i64(self.parse("a 64-bit integer")?)
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_u64(self.parse("an unsigned 64-bit integer")?)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_str(&self.string()?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        if self.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Fault> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_seq(SeqDeserializer::new(self.children('[', "an array")?))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_map(MapDeserializer::new(self.entries()?))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        let mut found = Vec::new();
        self.find_fields(fields, &[], &mut found)?;
        visitor.visit_map(MapDeserializer::new(found.into_iter()))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        if self.is_null() {
            return Err(self.mismatch("a string"));
        }
        let text = if name == CASELESS_ENUM { self.string()?.to_lowercase().into() } else { self.string()? };
        visitor.visit_enum(text.into_deserializer())
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_unit()
    }

    forward_to_deserialize_any! {
        i8 i16 u8 u16 u32 f32 f64 char bytes byte_buf unit unit_struct tuple tuple_struct identifier
    }
}

/// Replaces each lone surrogate with U+FFFD. serde_json accepts those only when it reads a string as WTF-8 bytes.
struct LossyString;

impl Visitor<'_> for LossyString {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<String, E> {
        let parts = bytes.utf8_chunks().flat_map(|chunk| {
            [chunk.valid(), if chunk.invalid() == [SURROGATE_START] { "\u{fffd}" } else { "" }]
        });
        Ok(parts.collect())
    }
}
