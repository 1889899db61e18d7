//! `oidc`: token issuers, and the tokens that match a user.

use super::{Report, set};
use crate::diagnostic::Position;
use crate::field::Field;
use crate::lang::Map;
use crate::options::{OidcIdentity, OidcIssuer};
use crate::schema::Section;

/// Decodes the top-level `oidc`.
pub(super) fn issuers(field: &Field<'_>, report: &mut Report) -> Vec<OidcIssuer> {
    let mut issuers: Vec<OidcIssuer> = Vec::new();
    for (map, position) in field.maps(report) {
        let issuer = issuer(map, position, report);
        if issuers.iter().any(|other| other.issuer == issuer.issuer) {
            let message =
                format!("duplicate oidc issuer {:?}: list all its audiences in one entry", issuer.issuer);
            report.error(position, message);
        }
        issuers.push(issuer);
    }
    issuers
}

fn issuer(map: &Map, position: &Position, report: &mut Report) -> OidcIssuer {
    let mut issuer = OidcIssuer::default();
    for field in report.fields(Section::OidcIssuer, map) {
        match field.name() {
            "issuer" => set(&mut issuer.issuer, field.string(report)),
            "audiences" => issuer.audiences = field.names(report),
            "jwks_url" => set(&mut issuer.jwks_url, field.optional_string(report)),
            "jwks_file" => set(&mut issuer.jwks_file, field.optional_string(report)),
            "ca_file" => set(&mut issuer.ca_file, field.optional_string(report)),
            "token_file" => set(&mut issuer.token_file, field.optional_string(report)),
            "clock_skew" => set(&mut issuer.clock_skew, field.seconds(report)),
            _ => set(&mut issuer.refresh_interval, field.seconds(report).filter(|time| !time.is_zero())),
        }
    }
    let name = &issuer.issuer;
    let url = issuer.jwks_url.as_ref().unwrap_or(name);
    let problem = if name.is_empty() {
        "an oidc entry requires \"issuer\", the iss claim of its tokens".to_owned()
    } else if issuer.audiences.is_empty() || issuer.audiences.iter().any(String::is_empty) {
        format!("oidc issuer {name:?} requires \"audiences\", so that tokens for other services are refused")
    } else if issuer.jwks_url.is_some() && issuer.jwks_file.is_some() {
        format!("oidc issuer {name:?} has both jwks_url and jwks_file: remove one")
    } else if issuer.jwks_file.is_none() && !url.starts_with("https://") && !url.starts_with("http://") {
        format!("oidc issuer {name:?}: {url:?} is not a URL; set jwks_url to an https URL, or set jwks_file")
    } else {
        warnings(&issuer).for_each(|warning| report.warn(position, warning));
        return issuer;
    };
    report.error(position, problem);
    issuer
}

/// Settings that are valid, but unsafe or useless.
fn warnings(issuer: &OidcIssuer) -> impl Iterator<Item = String> {
    let name = &issuer.issuer;
    let is_plain =
        issuer.jwks_file.is_none() && issuer.jwks_url.as_ref().unwrap_or(name).starts_with("http://");
    let problems = [
        (
            is_plain,
            "its keys are fetched over plain HTTP, so an attacker on the network can forge logins; use https, or jwks_file",
        ),
        (is_plain && issuer.token_file.is_some(), "token_file is sent unencrypted; use https"),
        (
            name.contains("{tenantid}"),
            "no token has this iss claim; replace {tenantid} with the ID of your tenant",
        ),
    ];
    problems
        .into_iter()
        .filter(|(applies, _)| *applies)
        .map(move |(_, problem)| format!("oidc issuer {name:?}: {problem}"))
}

/// Decodes `oidc` of a user.
pub(super) fn identity(field: &Field<'_>, report: &mut Report) -> Option<OidcIdentity> {
    let map = field.map(report)?;
    let mut identity = OidcIdentity::default();
    for inner in report.fields(Section::OidcIdentity, map) {
        match inner.name() {
            "issuer" => set(&mut identity.issuer, inner.optional_string(report)),
            "subject" => identity.subject = inner.string(report),
            _ => set(&mut identity.claims, inner.string_map(report)),
        }
    }
    if identity.subject.as_ref().map_or(identity.claims.is_empty(), String::is_empty) {
        report.error(field.position, "oidc of a user requires a non-empty \"subject\" or \"claims\"");
    }
    Some(identity)
}
