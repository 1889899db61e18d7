//! The JSON documents in protocol lines.

/// Appends a document that is made of plain fields only.
pub(crate) fn append(out: &mut Vec<u8>, document: &impl serde::Serialize) {
    let written = serde_json::to_writer(&mut *out, document);
    assert!(written.is_ok(), "plain fields serialise: {written:?}");
}
