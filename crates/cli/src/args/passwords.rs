//! Keeps the passwords in this process's arguments out of `ps`.
//!
//! Helper processes, such as the warden, are given none of our options.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use crate::output::sanitize::{mask_refused, mask_url};
use crate::sys::process;

/// Masks the credentials in what others see of `arguments`, up to `--` (Linux only).
pub(crate) fn hide_passwords(arguments: &[OsString]) {
    let given = Vec::from_iter(arguments.iter().skip(1).map(|it| it.as_bytes()));
    let masked = mask_all(&given);

    if cfg!(target_os = "linux") && masked != given {
        // A sandbox may forbid it. That must not stop a job, nor make cron send mail at each run.
        drop(process::overwrite_arguments(
            &given.join(&0),
            &masked.join(&0),
        ));
    }
}

/// Masks our own arguments. Each keeps its length.
fn mask_all(arguments: &[&[u8]]) -> Vec<Vec<u8>> {
    let mut masked = Vec::from_iter(arguments.iter().map(|argument| argument.to_vec()));
    let mut is_list = false;
    for argument in masked.iter_mut().take_while(|argument| *argument != b"--") {
        // A resource or a label such as `user:bob@example` has no password, unless it is a URL.
        match argument.strip_prefix(b"--masters=").map(<[u8]>::len) {
            Some(length) => {
                let start = argument.len() - length;
                mask_in_place(&mut argument[start..], mask_refused);
            }
            None if is_list => mask_in_place(argument, mask_refused),
            None => mask_in_place(argument, mask_url),
        }
        is_list = argument == b"--masters";
    }
    masked
}

/// Fills `value` with asterisks, from the first to the last byte that `mask` would change.
fn mask_in_place(value: &mut [u8], mask: fn(&str) -> String) {
    let text = String::from_utf8_lossy(value);
    let masked = mask(&text).into_bytes();
    if masked == text.as_bytes() {
        return;
    }

    let is_kept = |(given, shown): &(&u8, &u8)| given == shown;
    let head = value.iter().zip(&masked).take_while(is_kept).count();
    let from_end = value[head..].iter().rev().zip(masked[head..].iter().rev());
    let end = value.len() - from_end.take_while(is_kept).count();
    value[head..end].fill(b'*');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_credentials_before_command_are_masked() {
        // What is in braces must be masked.
        for line in [
            "--masters|redis://{:s3cret}@a:1|run|k",
            "run|--masters=rediss://{u:s3/c@ret}@a:1/2|k",
            "--masters|redis://{:}@a:1",
            "--masters|redis://{:***é}@a:1",
            "--masters|a:1,b:2|user:bob@example|--label|https://x/@bob",
            "--masters|redis://{:s3cret@a:1 redis://:s3cret}@b:2,c:3",
            "--masters|{a:1;redis://:s3cret}@b:2",
            "--masters=unix:///a?pass={s3cret}",
            "--masters|redis+sentinel://{:s3cret@a/m?sentinel_password=s3cret}",
            "--masters|postgresql+psycopg://a/db?password={s3&cret}",
            "--masters|postgres://a/db?passw%6Frd={s3cret}",
            "--masters=host=a password ={ 's3 cret'}",
            "run|postgres://{u:s3cret}@a|--label=https://{u:s3cret}@x/y",
            "run|k|--|job|--masters|redis://:theirs@a",
        ] {
            let given = line.replace(['{', '}'], "");
            let parts = line.split(['{', '}']).enumerate();
            let expected = String::from_iter(parts.map(|(index, part)| match index % 2 {
                0 => part.to_owned(),
                _ => "*".repeat(part.len()),
            }));

            let masked = mask_all(&Vec::from_iter(given.split('|').map(str::as_bytes)));
            assert_eq!(String::from_utf8(masked.join(&b'|')), Ok(expected));
        }
    }

    #[test]
    fn an_argument_need_not_be_text() {
        let masked = mask_all(&[b"caf\xe9", b"redis://:s3\xffcret@a"]);
        assert_eq!(masked, [&b"caf\xe9"[..], b"redis://********@a"]);
    }
}
