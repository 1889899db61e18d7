//! Replication over slow links.
