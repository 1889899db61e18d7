//! Keys of `websocket`.

use super::{BLOCK, HOT, Key, RESTART, Section, key, optional};

#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    optional(Section::Top, "websocket", &["ws"], RESTART, ["map", "", "WebSocket listener for clients."]),
    key(Section::WebSocket, "listen", &[], RESTART, ["host:port or port", "", "Address; `host` and `port` in one."]),
    key(Section::WebSocket, "host", &["net"], RESTART, ["string", "0.0.0.0", "Host."]),
    key(Section::WebSocket, "port", &[], RESTART, ["integer", "0", "Port; 0 disables the listener."]),
    key(Section::WebSocket, "advertise", &[], RESTART, ["host or host:port", "", "Address advertised to WebSocket clients."]),
    key(Section::WebSocket, "tls", &[], HOT, ["map", "", "TLS settings. Required unless `no_tls` is set. Adding or removing the block needs a restart."]),
    key(Section::WebSocket, "no_tls", &[], RESTART, ["boolean", "false", "Allow a listener without TLS."]),
    key(Section::WebSocket, "same_origin", &[], RESTART, ["boolean", "false", "The Origin header must match the Host header."]),
    key(Section::WebSocket, "allowed_origins", &["allowed_origin", "allow_origins", "allow_origin", "origins", "origin"], RESTART, ["URL or list", "", "The only origins whose pages may connect. Without it, pages of other origins need credentials in CONNECT."]),
    key(Section::WebSocket, "handshake_timeout", &[], RESTART, ["seconds or duration", "10s", "Time for the TLS handshake and the upgrade request."]),
    key(Section::WebSocket, "compression", &["compress"], RESTART, ["boolean", "false", "Allow permessage-deflate."]),
    key(Section::WebSocket, "authorization", &["authentication"], RESTART, ["map", "", "Credentials for WebSocket clients, instead of the server's."]),
    key(Section::WebSocket, "no_auth_user", &[], RESTART, ["string", "", "User of WebSocket clients without credentials."]),
    key(Section::WebSocket, "jwt_cookie", &[], RESTART, ["string", "", "Cookie with a bearer user JWT. Operator mode only."]),
    key(Section::WebSocket, "user_cookie", &[], RESTART, ["string", "", "Cookie with the user name."]),
    key(Section::WebSocket, "pass_cookie", &[], RESTART, ["string", "", "Cookie with the password."]),
    key(Section::WebSocket, "token_cookie", &[], RESTART, ["string", "", "Cookie with the token."]),
    key(Section::WebSocket, "headers", &[], RESTART, ["map of strings", "", "Headers to add to the upgrade response."]),
    key(Section::WebSocket, "ping_interval", &[], RESTART, ["duration", "as clients", "Time between PINGs."]),
    key(Section::WebSocket, "console", &[], RESTART, ["boolean", "false", "Serve the web console at `/console/`. A Myelin extension."]),
    key(Section::ListenerAuthorization, "user", &["username"], BLOCK, ["string", "", "User name."]),
    key(Section::ListenerAuthorization, "password", &["pass"], BLOCK, ["string", "", "Password, plain or bcrypt."]),
    key(Section::ListenerAuthorization, "token", &[], BLOCK, ["string", "", "Token, plain or bcrypt."]),
    key(Section::ListenerAuthorization, "timeout", &[], BLOCK, ["seconds or duration", "as clients", "Authentication timeout."]),
];
