//! `allowed_algorithms`.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::json;
use testkit::jwt::{Key, merged, payload};
use testkit::{Builder, Target};

use super::{Issuer, is_admitted};

/// The claims of `token` as a JWT of version 1.
fn version_1(signer: &Key, token: &str) -> String {
    let claims = payload(token);
    let kind = claims["nats"]["type"].clone();
    let claims = merged(claims, json!({"type": kind, "nats": {"type": null, "version": null}}));
    let [header, body] = [json!({"typ": "jwt", "alg": "ed25519"}), claims]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    format!("{header}.{body}.{}", signer.sign(&body))
}

fn builder(config: &str, algorithms: &str) -> Builder {
    Builder::new(&Target::myelin()).config(format!("{config}allowed_algorithms: [{algorithms}]"))
}

#[tokio::test]
async fn jwts_of_version_1_need_their_algorithm_in_the_list() {
    let (mut issuer, [old, new]) = (Issuer::new(), [(); 2].map(|()| Key::account()));
    let old_token = version_1(&issuer.operator.key, &issuer.account(&old, json!({})));
    let config = issuer.config("MEMORY", &[&old_token, &issuer.account(&new, json!({}))]);
    let mut user = new.issue_user(json!({}));
    user.jwt = version_1(&new, &user.jwt);
    for (algorithm, allows_v1) in [("ed25519", true), ("ed25519-nkey", false)] {
        let server = builder(&config, algorithm).start().await;
        assert!(is_admitted(&server, &new).await);
        assert_eq!(is_admitted(&server, &old).await, allows_v1);
        assert_eq!(user.attempt(&server).await.read_until_pong().await, allows_v1);
    }
    issuer.operator.jwt = version_1(&issuer.operator.key, &issuer.operator.jwt);
    let stderr = builder(&issuer.config("MEMORY", &[]), "ed25519-nkey").run().await.stderr;
    assert!(stderr.contains("is not in allowed_algorithms"), "{stderr}");
}

#[tokio::test]
async fn post_quantum_algorithms_are_skipped_and_refused_if_no_other_remains() {
    for (algorithms, code, text) in [
        ("ML-DSA-44, ed25519-nkey", 0, "skipping \"ML-DSA-44\""),
        ("ML-DSA-87", 1, "post-quantum keys are not supported"),
        ("", 1, "needs ed25519-nkey or ed25519"),
        ("ed25519, rsa", 1, "unsupported algorithm \"rsa\""),
    ] {
        let finished = builder("", algorithms).args(["-t"]).run().await;
        assert!(
            finished.code == Some(code) && finished.stderr.contains(text),
            "{algorithms}: {}",
            finished.stderr
        );
    }
}
