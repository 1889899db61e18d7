//! The `ordering_key` option, which names the part of a message that orders it.

use std::str::FromStr;

/// Tokens in one key.
const TOKENS_MAX: usize = 8;
const HEADER_NAME_BYTES_MAX: usize = 256;

/// Messages with the same key are delivered in order. One that lacks the tokens or the header uses its subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OrderingKey {
    /// The whole subject.
    Subject,
    /// These tokens of the subject, counted from 1.
    Tokens(Vec<u8>),
    /// The first value of this header.
    Header(String),
}

impl FromStr for OrderingKey {
    /// What is wrong with the text.
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once(':') {
            None if text == "subject" => Ok(Self::Subject),
            Some(("tokens", list)) => {
                let position = |text: &str| text.trim().parse().ok().filter(|position| *position > 0);
                let positions: Option<Vec<u8>> = list.split(',').map(position).collect();
                let positions = positions.filter(|positions| positions.len() <= TOKENS_MAX);
                positions
                    .map(Self::Tokens)
                    .ok_or("must list 1 to 8 positions from 1 to 255, as in tokens:2,3")
            }
            Some(("header", name)) => {
                let is_valid = (1..=HEADER_NAME_BYTES_MAX).contains(&name.len())
                    && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b':');
                let header = is_valid.then(|| Self::Header(name.to_owned()));
                header
                    .ok_or("must name a header of up to 256 characters without spaces, as in header:Order-Id")
            }
            _ => Err("must be subject, tokens:<positions> or header:<name>"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_three_forms_are_parsed() {
        assert_eq!("subject".parse(), Ok(OrderingKey::Subject));
        assert_eq!("tokens:3, 1".parse(), Ok(OrderingKey::Tokens(vec![3, 1])));
        assert_eq!("header:Order-Id".parse(), Ok(OrderingKey::Header("Order-Id".to_owned())));
        let tokens = ["tokens:", "tokens:0", "tokens:256", "tokens:1,,2", "tokens:1,2,3,4,5,6,7,8,9"];
        for text in ["", "Subject", "subject:1", "header:", "header:a b", "header:a:b"].iter().chain(&tokens)
        {
            assert!(text.parse::<OrderingKey>().is_err(), "{text}");
        }
    }
}
