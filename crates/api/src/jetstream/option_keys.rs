//! The spellings of the `myelin.dev/` metadata keys that set options.
//!
//! A key with underscores or in another letter case means the same as the proper one. It is renamed when a create or
//! update request is decoded, so permission checks, replicas and earlier releases all see the proper key. Stored
//! configurations, backups and imports are never renamed: there, another spelling has no effect.

use super::metadata::Metadata;

/// Whether `key` is the option's key in another spelling than the proper one.
pub(super) fn is_variant(key: &str, option: &str) -> bool {
    let proper = |byte: u8| if byte == b'_' { b'-' } else { byte.to_ascii_lowercase() };
    key != option && key.bytes().map(proper).eq(option.bytes())
}

/// Gives the options their proper keys. Stops at one whose spellings have different values, and describes it.
pub(super) fn normalize(metadata: &mut Metadata, options: &[&str]) -> Result<(), String> {
    for option in options {
        let variants = metadata.iter().filter(|(key, _)| is_variant(key, option));
        let Some(first) = variants.clone().next() else { continue };
        let (key, value) = metadata.get_key_value(*option).unwrap_or(first);
        if let Some((other, _)) = variants.clone().find(|(_, own)| *own != value) {
            return Err(format!(
                "metadata {key} and {other} set the same option to different values; set only {option}"
            ));
        }
        let value = value.clone();
        metadata.retain(|key, _| !is_variant(key, option));
        metadata.insert((*option).to_owned(), value);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTION: &str = "myelin.dev/a-b";

    fn normalized(entries: &[(&str, &str)]) -> Result<String, String> {
        let mut metadata = entries.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        normalize(&mut metadata, &[OPTION])?;
        Ok(Vec::from_iter(metadata.iter().map(|(key, value)| format!("{key}={value}"))).join(" "))
    }

    #[test]
    fn only_underscores_and_letter_case_are_corrected() {
        for key in [OPTION, "myelin.dev/a_b", "Myelin.DEV/A-b", "MYELIN.DEV/A_B"] {
            assert_eq!(normalized(&[(key, "V_")]).unwrap(), "myelin.dev/a-b=V_");
        }
        for key in ["myelin.dev/ab", "myelin.dev/a_b_", "myelin.dev/C_d", "myelin_dev/a-b", "a_b", ""] {
            assert_eq!(normalized(&[(key, "v")]).unwrap(), format!("{key}=v"));
        }
    }

    #[test]
    fn several_spellings_must_agree() {
        for other in [OPTION, "myelin.dev/A-B"] {
            assert_eq!(normalized(&[("myelin.dev/a_b", "v"), (other, "v")]).unwrap(), "myelin.dev/a-b=v");
            let problem = normalized(&[("myelin.dev/a_b", "v"), (other, "w")]).unwrap_err();
            assert!(problem.contains(&format!("{other} and myelin.dev/a_b")), "{problem}");
        }
    }
}
