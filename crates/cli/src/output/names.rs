//! Formats binary resource names for text and JSON.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use data_encoding::BASE64;
use serde_json::{Map, Value};

use crate::output::sanitize::{is_terminal_control, mask_refused, mask_url};

/// Escapes unprintable bytes and masks the password of a URL.
pub(crate) fn show(name: &[u8]) -> String {
    match std::str::from_utf8(name) {
        Ok(text) if !text.contains(is_terminal_control) => mask_url(text),
        Ok(_) | Err(_) => mask_url(&name.escape_ascii().to_string()),
    }
}

/// Like [`show`], for a path. One that does not exist may be a misplaced connection string.
pub(crate) fn show_path(path: &Path) -> String {
    let shown = show(path.as_os_str().as_bytes());
    if path.exists() {
        shown
    } else {
        mask_refused(&shown)
    }
}

/// Puts `field` into `object` if the bytes are UTF-8, `field_base64` otherwise.
pub(crate) fn put(object: &mut Map<String, Value>, field: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(field.to_owned(), Value::from(text)),
        Err(_) => object.insert(format!("{field}_base64"), BASE64.encode(bytes).into()),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_shown_without_losing_a_byte() {
        assert_eq!(show("payment:4821 é".as_bytes()), "payment:4821 é");
        assert_eq!(show(&[0x00, 0xff, b'a', b'\n']), r"\x00\xffa\n");
        assert_eq!(show("pay\u{202e}021".as_bytes()), r"pay\xe2\x80\xae021");
    }

    #[test]
    fn connection_strings_given_as_paths_are_masked() {
        for (path, expected) in [
            ("host=x password=s3cret", "host=x password=***"),
            ("host=x password = 's3://cret'", "host=x password =***"),
            ("default:s3cret@x:1", "***@x:1"),
            ("/missing/app@1/masters", "/missing/app@1/masters"),
        ] {
            assert_eq!(show_path(Path::new(path)), expected);
        }
    }

    #[test]
    fn non_utf8_names_get_a_base64_field() {
        let mut object = Map::new();
        put(&mut object, "resource", b"plain");
        put(&mut object, "token", &[0xff]);
        assert_eq!(
            Value::Object(object).to_string(),
            r#"{"resource":"plain","token_base64":"/w=="}"#
        );
    }
}
