//! The WebSocket listener.
