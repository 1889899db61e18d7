//! The flags that say how a command reaches its servers.

use std::future::ready;
use std::path::{Path, PathBuf};

use async_nats::{AuthError, ConnectOptions, ServerAddr};
use clap::{Arg, ArgAction, ArgMatches, value_parser};
use config::options::{Certificate, Tls};
use percent_encoding::percent_decode_str;

use super::arguments::literal;
use super::terminal::Usage;
use crate::loader::Loader;

const FILES: [(&str, &str); 5] = [
    ("creds", "Credentials file with a user JWT"),
    ("nkey", "File with an NKey seed"),
    ("ca", "CA certificates; requires TLS"),
    ("cert", "Client certificate; requires TLS"),
    ("key", "Private key of the client certificate"),
];

/// The names that the `nats` CLI has for some of the flags.
const ALIASES: [(&str, &str); 5] = [
    ("ca", "tlsca"),
    ("cert", "tlscert"),
    ("key", "tlskey"),
    ("tls-first", "tlsfirst"),
    ("domain", "js-domain"),
];

/// The flags of a command that finds its servers as the `nats` CLI does.
pub(crate) const SERVERS: EndpointFlags = EndpointFlags { urls: "server", prefix: "", variable: "NATS_URL" };

/// The names of one set of flags.
pub(crate) struct EndpointFlags {
    /// The flag with the URLs.
    pub(crate) urls: &'static str,
    /// The start of the other flags.
    pub(crate) prefix: &'static str,
    /// The environment variable with the URLs.
    pub(crate) variable: &'static str,
}

/// Their values. It has no `Debug`, because URLs may hold secrets.
pub(crate) struct Endpoint {
    /// The flag with the URLs.
    pub(crate) flag: &'static str,
    prefix: &'static str,
    /// Comma-separated URLs.
    pub(crate) urls: Option<String>,
    /// A user and password, or a token. It takes precedence over a login in the URLs.
    login: Option<(String, Option<String>)>,
    creds: Option<PathBuf>,
    nkey: Option<PathBuf>,
    pub(crate) ca: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    tls_first: bool,
    pub(super) domain: Option<String>,
    inbox_prefix: Option<String>,
}

impl Endpoint {
    /// For a command in which `--key` could be mistaken for the fairness key.
    pub(crate) fn refuse_key_without_certificate(&self) -> Result<(), Usage> {
        if self.key.is_some() && self.cert.is_none() {
            return Err(Usage::error(
                "--key is the private key of --cert; for a fairness key, use --fairness-key",
            ));
        }
        Ok(())
    }
}

impl EndpointFlags {
    pub(crate) fn arguments(&self) -> Vec<Arg> {
        // Names of options must be static, and a command is built once.
        let option = |name: &str| {
            let name: &'static str = format!("{}{name}", self.prefix).leak();
            let aliases = ALIASES.into_iter().filter(|(own, _)| *own == name).map(|(_, alias)| alias);
            Arg::new(name).long(name).aliases(aliases)
        };
        let text = |name, value, help| option(name).value_name(value).allow_hyphen_values(true).help(help);
        let file =
            |(name, help)| option(name).value_name("FILE").value_parser(value_parser!(PathBuf)).help(help);
        let help = "Comma-separated server URLs, with user:password@ or token@ if needed";
        let urls = Arg::new(self.urls)
            .long(self.urls)
            .short(self.prefix.is_empty().then_some('s'))
            .value_name("URLS");
        let mut arguments = vec![urls.help(format!("{help} [env: {}]", self.variable))];
        arguments.push(text("user", "NAME", "User name; without a password, a token"));
        arguments.push(text("password", "PASSWORD", "Password; other users of this machine can see it"));
        arguments.push(text("token", "TOKEN", "Token; other users of this machine can see it"));
        arguments.extend(FILES.map(file));
        arguments.push(option("tls-first").action(ArgAction::SetTrue).help("Start TLS before INFO"));
        let domain = literal("use the server's jetstream.domain, without spaces or wildcards");
        arguments.push(option("domain").value_name("NAME").value_parser(domain).help("JetStream domain"));
        let help = "Start of the reply subjects, for a user who may not subscribe to _INBOX.>";
        let prefix = literal("use a subject such as _INBOX_acme, without spaces, wildcards or a final dot");
        arguments.push(option("inbox-prefix").value_name("PREFIX").value_parser(prefix).help(help));
        arguments
    }

    pub(crate) fn read(&self, matches: &ArgMatches, env: &impl Fn(&str) -> Option<String>) -> Endpoint {
        let prefix = self.prefix;
        // The variables of the `nats` CLI. A command with two endpoints could send them to the wrong one.
        let setting = |name: &str| {
            env(&format!("NATS_{}", name.to_uppercase())).filter(|own| prefix.is_empty() && !own.is_empty())
        };
        let flag = |name: &str| matches.get_one::<PathBuf>(&format!("{prefix}{name}")).cloned();
        let file = |name: &str| flag(name).or_else(|| setting(name).map(PathBuf::from));
        let urls = matches.get_one::<String>(self.urls).cloned().or_else(|| env(self.variable));
        let text = |name: &str| matches.get_one::<String>(&format!("{prefix}{name}")).cloned();
        let password = || text("password").or_else(|| setting("password"));
        let user = text("user").or_else(|| text("password").and_then(|_| setting("user")));
        let in_flags = user.map(|user| (user, password())).or_else(|| Some((text("token")?, None)));
        let has_login = in_flags.is_some()
            || flag("creds").or_else(|| flag("nkey")).is_some()
            || urls.as_ref().is_some_and(|own| own.contains('@'));
        let login_file = |name: &str| if has_login { flag(name) } else { file(name) };
        let login = setting("user").map(|user| (user, setting("password")));
        Endpoint {
            flag: self.urls,
            prefix,
            urls,
            login: in_flags
                .or_else(|| login.or_else(|| Some((setting("token")?, None))).filter(|_| !has_login)),
            creds: login_file("creds"),
            nkey: login_file("nkey"),
            ca: file("ca"),
            cert: file("cert"),
            key: file("key"),
            tls_first: matches.get_flag(&format!("{prefix}tls-first")),
            domain: text("domain"),
            inbox_prefix: text("inbox-prefix"),
        }
    }

    /// Reads the flags and the process's environment. Without URLs, the endpoint is the local server.
    pub(crate) fn read_or_localhost(&self, matches: &ArgMatches) -> Endpoint {
        let mut endpoint = self.read(matches, &|name| std::env::var(name).ok());
        endpoint.urls.get_or_insert_with(|| "localhost".to_owned());
        endpoint
    }

    /// Fails if the endpoint has no URLs.
    pub(crate) fn require(&self, endpoint: &Endpoint) -> Result<(), Usage> {
        let missing = || Usage::error(&format!("name the servers with --{} or {}", self.urls, self.variable));
        endpoint.urls.as_ref().map(drop).ok_or_else(missing)
    }
}

/// Errors name files, never their content.
pub(super) fn connect_options(
    loader: &dyn Loader,
    endpoint: &Endpoint,
    addresses: &[ServerAddr],
) -> Result<ConnectOptions, String> {
    let read = |flag: &str, path: &Path| {
        loader.text(path).map_err(|error| format!("--{}{flag} {}: {error}", endpoint.prefix, path.display()))
    };
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    // Credentials go only to the servers that the user named.
    let mut options = ConnectOptions::new().ignore_discovered_servers();
    let in_url = addresses.iter().find_map(|own| Some((decode(own.username()?), own.password().map(decode))));
    match endpoint.login.clone().or(in_url) {
        Some((user, Some(password))) => options = options.user_and_password(user, password),
        Some((token, None)) => options = options.token(token),
        None => {}
    }
    if let Some(path) = &endpoint.creds {
        let text = read("creds", path)?;
        let (token, key) = jwt::creds::login(&text)
            .ok_or_else(|| format!("{} does not hold a user JWT and its seed", path.display()))?;
        options = options.jwt(token.to_owned(), move |nonce| ready(key.sign(&nonce).map_err(AuthError::new)));
    }
    if let Some(path) = &endpoint.nkey {
        let text = read("nkey", path)?;
        let seed = text.lines().map(str::trim).find(|line| line.starts_with("SU"));
        let seed = seed.ok_or_else(|| format!("{} does not hold a user's NKey seed", path.display()))?;
        options = options.nkey(seed.to_owned());
    }
    let name = |path: &Path| path.to_string_lossy().into_owned();
    let certificates = match (&endpoint.cert, &endpoint.key) {
        (Some(cert), Some(key)) => vec![Certificate { cert_file: name(cert), key_file: name(key) }],
        (None, None) => Vec::new(),
        _ => return Err(format!("--{0}cert and --{0}key must be given together", endpoint.prefix)),
    };
    if endpoint.ca.is_some() || !certificates.is_empty() {
        // The server's own loader accepts more encodings of these files than that of `async-nats`.
        let settings = Tls { ca_file: endpoint.ca.as_deref().map(name), certificates, ..Tls::default() };
        options = options.tls_client_config(loader.tls_client(&settings)?).require_tls(true);
    }
    if endpoint.tls_first {
        options = options.tls_first();
    }
    if let Some(prefix) = &endpoint.inbox_prefix {
        options = options.custom_inbox_prefix(prefix);
    }
    Ok(options.request_timeout(None))
}
