//! Unusual files that nats-server accepts.

use super::*;
use crate::lang::decode_bytes;

/// A main file, one file beside it, and the value of every environment variable.
struct Input<'a>(&'a [u8], &'a str);

impl Source for Input<'_> {
    fn read(&self, path: &str) -> Result<String, String> {
        match path {
            "/etc/main" => Ok(decode_bytes(self.0)),
            "/etc/more" => Ok("port: 7".into()),
            _ => Nothing.read(path),
        }
    }

    fn env(&self, _: &str) -> Option<String> {
        Some(self.1.into())
    }
}

fn load(file: &[u8], variable: &str) -> Result<Options, String> {
    crate::load(&Input(file, variable), Some("/etc/main"), &Overrides::default())
        .map(|loaded| loaded.options)
        .map_err(|errors| errors[0].to_string())
}

#[test]
fn unusual_spellings_equal_the_plain_ones() {
    let routes = "cluster { routes: ['nats://a:1', 'nats://b:2'] }";
    let cases: &[(&[u8], &str, &str)] = &[
        (b"# a\rauthorization { token: t } // b\rport: 7\r", "", "authorization { token: t }, port: 7"),
        (b"# Gr\xf6\xdfe\nport: 7", "", "port: 7"),
        (b"authorization { token: '\xef\xbf\xbd' }", "", "authorization { token: '\u{fffd}' }"),
        (b"port: 7\n}\n", "", "port: 7"),
        (b"include '/more'", "", "port: 7"),
        (b"authorization { timeout: 0 }", "", "authorization {}"),
        (b"cluster { authorization { timeout: 0 } }", "", "cluster { authorization {} }"),
        (b"jetstream { domain: $V }", "", "jetstream {}"),
        (b"authorization { token: $V }", "#x7", "authorization { token: '#x7' }"),
        (b"cluster { routes: [$V] }", "nats://a:1,nats://b:2", routes),
        (b"cluster { routes: [$V] }", "nats://a:1\nnats://b:2\n", routes),
        (b"cluster { routes: [' nats://a:1', 'nats://b:2 '] }", "", routes),
        (b"leafnodes { remotes: [] }", "", ""),
        (b"cluster { tls { ca_file: '' } }", "", "cluster { tls {} }"),
    ];
    for (file, variable, plain) in cases {
        assert_eq!(load(file, variable), Ok(options(plain)), "{}", file.escape_ascii());
    }
}

#[test]
fn input_that_would_weaken_authentication_is_an_error() {
    let cases: &[(&[u8], &str, &str)] = &[
        (b"authorization { token: $V }", "", "variable 'V' is empty"),
        (b"T: $V\nauthorization { token: $T }", "", "variable 'V' is empty"),
        (b"authorization { users: [{ user: a, password: $V }] }", "x,y", "could not be parsed"),
        (b"\rauthorization { token: 'a\xf6' }", "", ":2:26: Parse error: invalid UTF-8"),
        (b"port: 7\n}\nauthorization { token: t }", "", ":2:1: Parse error: expected a key"),
    ];
    for (file, variable, expected) in cases {
        let error = load(file, variable).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn ineffective_options_produce_a_warning() {
    for (text, expected) in [
        ("prof_port: 1", "has no effect"),
        ("jetstream { meta_compact: 1 }", "has no effect"),
        ("feature_flags { js_ack_fc_v2: true, other: true }", "\"other\" has no effect"),
        ("client_advertise: 'nats://a:1'", "remove \"nats://\""),
        ("cluster { tls { curve_preferences: [X25519MLKEM768, X25519] } }", "is skipped"),
        ("jetstream { max_file: 1 }, accounts { A { jetstream { max_file: 2 } } }", "max_file_store is 1"),
    ] {
        let found = warnings(text);
        assert!(found.len() == 1 && found[0].contains(expected), "{text}: {found:?}");
    }
}
