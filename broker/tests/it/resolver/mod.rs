//! Account JWTs and resolvers.
