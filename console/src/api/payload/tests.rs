use super::*;

fn shown(all: &[u8], bytes_max: usize) -> Value {
    bytes(&all[..all.len().min(bytes_max)], all.len(), bytes_max)
}

#[test]
fn text_is_text_and_anything_else_is_hexadecimal() {
    assert_eq!(shown(b"", 10), json!({ "text": "", "bytes": 0, "cut": false }));
    assert_eq!(shown("grün".as_bytes(), 10), json!({ "text": "grün", "bytes": 5, "cut": false }));
    assert_eq!(shown(&[0xff, 0], 10), json!({ "hex": "ff00", "bytes": 2, "cut": false }));
    assert_eq!(shown(&[b'a', 0], 10), json!({ "hex": "6100", "bytes": 2, "cut": false }));
    assert_eq!(shown(b"{\"a\":\"\x7f\"}", 10)["text"], "{\"a\":\"\x7f\"}");
}

#[test]
fn what_is_long_is_cut_between_characters() {
    let text = "ü".repeat(10);
    assert_eq!(shown(text.as_bytes(), 5), json!({ "text": "üü", "bytes": 20, "cut": true }));
    assert_eq!(shown(&[0xff; 20], 10), json!({ "hex": "ff".repeat(5), "bytes": 20, "cut": true }));
}

#[test]
fn a_trace_is_known_by_its_header() {
    let id = "4bf92f3577b34da6a3ce929d0e0e4736";
    assert_eq!(trace_id(format!("00-{id}-00f067aa0ba902b7-01").as_bytes()).as_deref(), Some(id));
    for text in ["", "00", "00-xyz-1-01", "00-00000000000000000000000000000000-00f067aa0ba902b7-01"] {
        assert_eq!(trace_id(text.as_bytes()), None, "{text}");
    }
}
