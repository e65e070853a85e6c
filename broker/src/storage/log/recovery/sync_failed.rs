//! The content of the file `sync-failed`: the offset at which the next start truncates a log.
//!
//! A failing disk may keep only a part of the file, and the first digits of an offset are a much smaller offset. So the number
//! stands between a plus sign and a line end. Earlier releases wrote the bare number.

pub(super) fn encode(durable_end: i64) -> String {
    format!("+{durable_end}\n")
}

/// Returns `None` if the content is incomplete.
pub(super) fn decode(content: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(content).ok()?;
    if text.starts_with('+') && !text.ends_with('\n') {
        return None;
    }
    text.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_file_names_no_offset() {
        let content = encode(1234).into_bytes();
        assert_eq!(decode(&content), Some(1234));
        for length in 0..content.len() {
            assert_eq!(decode(&content[..length]), None);
        }
    }

    #[test]
    fn the_bare_number_of_earlier_releases_is_read() {
        assert_eq!(decode(b"1234"), Some(1234));
    }
}
