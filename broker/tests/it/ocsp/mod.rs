//! OCSP stapling and peer checks.
