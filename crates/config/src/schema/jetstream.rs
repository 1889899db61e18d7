//! Keys of `backup` in `jetstream`, which are checked together, and the one that needs Windows.

use super::{BLOCK, Key, Section, absent, key};

#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    absent(Section::JetStream, "tpm", &[]),
    key(Section::JetStreamBackup, "url", &[], BLOCK, ["`s3://bucket/prefix`", "", "Required. The bucket must exist. The prefix is optional, and has up to 512 letters, digits and `-_.=/`."]),
    key(Section::JetStreamBackup, "endpoint", &[], BLOCK, ["URL", "AWS", "`https://` or `http://` address of the S3 server."]),
    key(Section::JetStreamBackup, "virtual_hosted", &[], BLOCK, ["boolean", "false", "Put the bucket's name in front of the endpoint's host instead of in the path, as Alibaba OSS and Tencent COS require."]),
    key(Section::JetStreamBackup, "server_side_encryption", &[], BLOCK, ["`AES256`, `aws:kms` or `aws:kms:dsse`", "", "The encryption header of uploads, for a bucket policy that demands one."]),
    key(Section::JetStreamBackup, "kms_key_id", &[], BLOCK, ["string", "", "The KMS key for `server_side_encryption`."]),
    key(Section::JetStreamBackup, "region", &[], BLOCK, ["string", "us-east-1", "The bucket's region."]),
    key(Section::JetStreamBackup, "ca_file", &[], BLOCK, ["file", "the system's CAs", "CAs that the endpoint's certificate is verified with."]),
    key(Section::JetStreamBackup, "access_key_id_file", &[], BLOCK, ["file", "", "Holds the access key id. An access key or `web_identity` is required: the cloud's metadata service is never asked."]),
    key(Section::JetStreamBackup, "secret_access_key_file", &[], BLOCK, ["file", "", "Holds the secret access key."]),
    key(Section::JetStreamBackup, "session_token_file", &[], BLOCK, ["file", "", "Holds the session token of a temporary key."]),
    key(Section::JetStreamBackup, "access_key_id", &[], BLOCK, ["string", "", "Instead of the file, for a `$VARIABLE`."]),
    key(Section::JetStreamBackup, "secret_access_key", &[], BLOCK, ["string", "", "Instead of the file."]),
    key(Section::JetStreamBackup, "session_token", &[], BLOCK, ["string", "", "Instead of the file."]),
    key(Section::JetStreamBackup, "web_identity", &[], BLOCK, ["boolean", "false", "Instead of an access key, assume the role `AWS_ROLE_ARN` with the token in `AWS_WEB_IDENTITY_TOKEN_FILE`. Both environment variables are required. `AWS_ENDPOINT_URL_STS` replaces AWS's token service. Without that token, use EKS Pod Identity with `AWS_CONTAINER_CREDENTIALS_FULL_URI` and `AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE`."]),
    key(Section::JetStreamBackup, "key_file", &[], BLOCK, ["file", "", "Encryption keys, one per line. The first encrypts, and all decrypt. Required if `encryption_key` is set."]),
    key(Section::JetStreamBackup, "interval", &[], BLOCK, ["duration, 10s to 24h", "1m", "Time between two restore points of a changing stream."]),
    key(Section::JetStreamBackup, "retention", &[], BLOCK, ["duration, also in days", "7d", "How long restore points are kept. At least 1h and two intervals."]),
    key(Section::JetStreamBackup, "exclude", &[], BLOCK, ["strings", "", "Streams to leave out, as `account/stream`. `*` matches any text."]),
];
