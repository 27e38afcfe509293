//! Lists of masters, from a flag, a variable or a file.
//!
//! A list that is read as shorter than it was meant has a smaller quorum, which allows two holders.
//! So no entry is ever skipped: text is a master, a separator, a comment or an error.

use super::text::{QUOTES, is_blank};
use super::url::{self, Scheme, is_host_and_port, split_authority, split_scheme};
use super::{ConfigError, Credentials, MAX_FILE_BYTES, Topology, group, other_clients, read_file};
use crate::quorum::MAX_MASTERS;
use redis::{ConnectionAddr, ConnectionInfo};
use std::fmt;
use std::path::Path;
use std::str::FromStr;

const EMPTY_ENTRY: &str = "the entry is empty (is a variable unset?), and a shorter list would have \
     a smaller quorum; fill it in or remove the extra separator";

const SEVERAL_OR_ONE: &str = "this may be one URL or several; begin each master with redis:// or \
     unix://, or percent-encode the comma, semicolon or space in the password or path (%2C, %3B, %20)";

/// A checked list of masters; pass it to [`Redlock::connect`](crate::Redlock::connect).
///
/// Entries are URLs or `host:port`, optionally quoted, and separated by commas, semicolons, spaces or
/// line breaks. A `#` at the start of a line or after a space begins a comment. A Sentinel, Cluster or
/// `postgres://` URL stays one entry even if it names several hosts. The last is checked when it is used.
///
/// Only commas and semicolons reveal an empty entry. In a string, unlike a file, extra spaces get a
/// [warning](Self::warnings), and a comment after an entry may not contain a URL or `host:port`.
#[derive(Clone)]
pub struct MasterList {
    entries: Vec<Entry>,
    warnings: Vec<String>,
    /// How many of the first warnings concern a single master.
    master_warnings: usize,
}

#[derive(Clone)]
struct Entry {
    url: String,
    line: usize,
    /// Written as `host:port`.
    bare: bool,
    /// `None` for PostgreSQL.
    info: Option<ConnectionInfo>,
    /// Its name in errors.
    address: String,
}

impl MasterList {
    /// Reads the list from a file in UTF-8, or in UTF-16 with a byte order mark.
    ///
    /// # Errors
    /// The file is unreadable, too large or empty, or an entry is invalid ([`ConfigError::line`]).
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, ConfigError> {
        let text = read_file(path).map_err(|error| ConfigError::new(error.to_string()))?;
        parse(&text, true)
    }

    /// The URLs, with their passwords. There is at least one.
    pub fn urls(&self) -> Vec<String> {
        self.entries.iter().map(|entry| entry.url.clone()).collect()
    }

    /// The line of each master, counted from 1.
    pub fn lines(&self) -> impl Iterator<Item = usize> {
        self.entries.iter().map(|entry| entry.line)
    }

    /// What was accepted but may be a mistake. Show these to whoever wrote the list.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The warnings about the list as a whole.
    #[cfg_attr(
        not(all(feature = "durations", feature = "tracing")),
        expect(dead_code, reason = "only `Builder::with_env` logs them")
    )]
    pub(crate) fn own_warnings(&self) -> &[String] {
        &self.warnings[self.master_warnings..]
    }

    /// The credentials of the master with this [address](super::CredentialsRequest::address), if it
    /// is in the list. They include its URL's Sentinel login and `tls_fingerprint`s.
    pub fn credentials(&self, address: &str) -> Option<Credentials> {
        let entry = self.entries.iter().find(|entry| entry.address == address)?;
        url::parse(&entry.url).ok().map(Credentials::of_url)
    }
}

impl FromStr for MasterList {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        parse(text, false)
    }
}

impl IntoIterator for MasterList {
    type Item = String;
    type IntoIter = std::vec::IntoIter<String>;

    fn into_iter(self) -> Self::IntoIter {
        self.urls().into_iter()
    }
}

impl<'a> IntoIterator for &'a MasterList {
    type Item = &'a str;
    type IntoIter = std::vec::IntoIter<&'a str>;

    fn into_iter(self) -> Self::IntoIter {
        Vec::from_iter(self.entries.iter().map(|entry| &*entry.url)).into_iter()
    }
}

/// Reads a string as [`FromStr`] does, or a sequence with one master in each string.
#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for MasterList {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(serde::Deserialize)]
        #[serde(
            untagged,
            expecting = "expected master URLs, in a string or a sequence of strings"
        )]
        enum Urls {
            Text(String),
            Sequence(Vec<String>),
        }
        let list = match Urls::deserialize(deserializer)? {
            Urls::Text(text) => text.parse(),
            Urls::Sequence(urls) => parse_sequence(&urls),
        };
        list.map_err(serde::de::Error::custom)
    }
}

#[cfg(feature = "serde")]
fn parse_sequence(urls: &[String]) -> Result<MasterList, ConfigError> {
    if let Some(index) = urls.iter().position(|url| url.trim().is_empty()) {
        return Err(entry_error(index, index + 1, EMPTY_ENTRY));
    }
    let list = parse(&urls.join("\n"), false)?;
    match list.lines().eq(1..=urls.len()) {
        true => Ok(list),
        false => Err(ConfigError::new(
            "each string of the sequence must be exactly one master",
        )),
    }
}

/// Shows addresses only.
impl fmt::Debug for MasterList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.entries.iter().map(|entry| &entry.address))
            .finish()
    }
}

fn parse(text: &str, is_file: bool) -> Result<MasterList, ConfigError> {
    let source = if is_file { "file" } else { "list" };
    if text.len() > MAX_FILE_BYTES {
        let limit = MAX_FILE_BYTES >> 20;
        return Err(ConfigError::new(format!(
            "the {source} exceeds the limit of {limit} MiB"
        )));
    }
    // A password that was substituted from a secret file often brings its line break along.
    let text = text
        .replace("\r\n", "\n")
        .replace('\r', "\n")
        .replace("\n@", "@");
    let mut parser = Parser {
        is_file,
        ..Parser::default()
    };
    let may_be_indented = text.trim_end().contains('\n');
    for line in text.lines() {
        parser.line += 1;
        let content = line.trim_start_matches(is_blank);
        if content.starts_with('#') {
            continue;
        }
        parser
            .read(if may_be_indented { content } else { line })
            .map_err(|error| entry_error(parser.entries.len(), parser.line, error))?;
    }
    let Parser {
        entries,
        mut warnings,
        after_entry,
        extra_space,
        ..
    } = parser;
    if entries.is_empty() {
        return Err(ConfigError::new(format!(
            "the {source} is empty or has only comments, so there are no masters"
        )));
    }
    check_bare_entries(&entries)?;

    let master_warnings = warnings.len();
    let (count, plural) = (entries.len(), if entries.len() == 1 { "" } else { "s" });
    if !after_entry {
        warnings.push(format!(
            "the list ends with a separator and has {count} master{plural}; is one missing?"
        ));
    } else if extra_space && !is_file {
        warnings.push(format!(
            "the list has {count} master{plural} and a leading, trailing or doubled space; is one \
             missing? Separate masters with commas, which reveal an empty entry"
        ));
    }
    Ok(MasterList {
        entries,
        warnings,
        master_warnings,
    })
}

fn entry_error(index: usize, line: usize, cause: impl fmt::Display) -> ConfigError {
    ConfigError {
        message: format!("master {}: {cause}", index + 1),
        line: Some(line),
    }
}

/// `rediss://:password@a:1,b:2` may or may not mean that `b` has the same settings as `a`.
fn check_bare_entries(entries: &[Entry]) -> Result<(), ConfigError> {
    let mut servers = entries.iter().filter_map(|entry| entry.info.as_ref());
    let has_settings = servers.any(|info| {
        let settings = info.redis_settings();
        let tls = matches!(info.addr(), ConnectionAddr::TcpTls { .. });
        tls || settings.password().is_some() || settings.db() != 0
    });
    match entries.iter().position(|entry| entry.bare) {
        Some(index) if has_settings => Err(entry_error(
            index,
            entries[index].line,
            "HOST:PORT does not inherit the TLS, password or database of another entry; write a \
             full URL for each master",
        )),
        _ => Ok(()),
    }
}

#[derive(Default)]
struct Parser {
    entries: Vec<Entry>,
    warnings: Vec<String>,
    line: usize,
    /// An entry was read since the last comma or semicolon.
    after_entry: bool,
    /// A space was seen that an empty variable may have left behind.
    extra_space: bool,
    is_file: bool,
}

impl Parser {
    /// Reads a line, or the text between two quotes.
    fn read(&mut self, mut rest: &str) -> Result<(), ConfigError> {
        let length = rest.len();
        loop {
            let next = rest.trim_start_matches(is_blank);
            if let Some(comment) = next.strip_prefix('#') {
                return self.check_comment(comment);
            }
            let spaces = rest[..rest.len() - next.len()].matches([' ', '\t']).count();
            // An empty variable in `$A $B $C` leaves a space at either end, or two in a row.
            let at_edge = rest.len() == length || self.after_entry && next.is_empty();
            let between_entries = self.after_entry && !next.starts_with([',', ';']);
            self.extra_space |= at_edge && spaces > 0 || between_entries && spaces > 1;
            rest = next;
            if rest.is_empty() {
                return Ok(());
            }
            if let Some(after) = rest.strip_prefix([',', ';']) {
                if !std::mem::take(&mut self.after_entry) {
                    return Err(ConfigError::new(EMPTY_ENTRY));
                }
                if after.starts_with('#') {
                    return Err(ConfigError::new(
                        "a # directly after a comma or semicolon would hide the rest of the line; \
                         remove the entry, or put a space before the # of a comment",
                    ));
                }
                rest = after;
            } else if let Some((quoted, after)) = split_quoted(rest)? {
                // Quotes enclose one URL, or a whole list as in an environment file.
                let before = self.entries.len();
                self.read(quoted)?;
                if self.entries.len() == before {
                    return Err(ConfigError::new(EMPTY_ENTRY));
                }
                rest = after;
            } else {
                other_clients::check(rest)?;
                let (entry, after) = rest.split_at(entry_length(rest)?);
                self.push(entry)?;
                rest = after;
            }
        }
    }

    /// Refuses `a:1 #b:2 c:3`, whose author may have meant to disable only `b`.
    fn check_comment(&self, comment: &str) -> Result<(), ConfigError> {
        let mut words =
            comment.split(|c: char| !c.is_ascii_alphanumeric() && !"._-:[]".contains(c));
        let is_time = |word: &str| word.chars().all(|c| c.is_ascii_digit() || c == ':');
        let is_address = |word| is_host_and_port(word) && !is_time(word);
        if !self.is_file && (comment.contains("://") || words.any(is_address)) {
            return Err(ConfigError::new(
                "a comment runs to the end of the line and would hide a URL or HOST:PORT, and a \
                 shorter list has a smaller quorum; remove the comment or give it its own line",
            ));
        }
        Ok(())
    }

    fn push(&mut self, text: &str) -> Result<(), ConfigError> {
        if self.entries.len() == MAX_MASTERS {
            return Err(ConfigError::new(format!(
                "a lock has at most {MAX_MASTERS} masters"
            )));
        }
        if text.contains(['\0', char::REPLACEMENT_CHARACTER]) {
            return Err(ConfigError::new(
                "this is not UTF-8 text; save the list as UTF-8",
            ));
        }
        let bare = is_host_and_port(text);
        let is_postgres = url::strip_postgres_scheme(text).is_some();
        let url = match text.split_once("://") {
            Some((scheme, rest)) if is_postgres && scheme.contains('+') => {
                format!("postgresql://{rest}")
            }
            Some((scheme, rest)) => format!("{}://{rest}", scheme.to_ascii_lowercase()),
            None => format!("redis://{text}"),
        };
        let (address, info) = if is_postgres {
            ("PostgreSQL".to_owned(), None)
        } else {
            let parsed = url::parse(text)?;
            let number = self.entries.len() + 1;
            let warnings = parsed
                .warnings
                .iter()
                .map(|text| format!("master {number}: {text}"));
            self.warnings.extend(warnings);
            let address = parsed.group.label(url::display(parsed.info.addr()));
            (address, Some(parsed.info))
        };
        self.entries.push(Entry {
            url,
            line: self.line,
            bare,
            info,
            address,
        });
        self.after_entry = true;
        Ok(())
    }
}

pub(super) fn is_separator(c: char) -> bool {
    is_blank(c) || c == ',' || c == ';'
}

/// The position of each separator, and the text after it.
fn separators(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.match_indices(is_separator)
        .map(|(at, separator)| (at, &text[at + separator.len()..]))
}

pub(super) fn first_word(text: &str) -> &str {
    text.split(is_separator).next().unwrap_or_default()
}

fn strip_opening_quote(text: &str) -> Option<(&str, char)> {
    QUOTES
        .iter()
        .find_map(|(open, close)| Some((text.strip_prefix(*open)?, *close)))
}

/// Splits `"quoted" rest`. The quoted text cannot contain its own closing quote, which bounds nesting.
fn split_quoted(text: &str) -> Result<Option<(&str, &str)>, ConfigError> {
    let Some((rest, close)) = strip_opening_quote(text) else {
        return Ok(None);
    };
    match rest.split_once(close) {
        Some((quoted, after)) if first_word(after).is_empty() => Ok(Some((quoted, after))),
        _ => Err(ConfigError::new(
            "the quotes do not match; inside a URL, write a quote as %22 or %27",
        )),
    }
}

/// The length of the entry that the text starts with.
///
/// A separator does not end a URL inside its password, a socket's path or a list of hosts.
fn entry_length(text: &str) -> Result<usize, ConfigError> {
    let Some((scheme, rest)) = split_scheme(text) else {
        return Ok(first_word(text).len());
    };
    let body = until_next_url_or_comment(rest);
    let end = match scheme {
        Scheme::Postgres => None,
        Scheme::Unix => {
            let end = separators(body)
                .find(|(_, after)| {
                    strip_opening_quote(after).is_some() || is_host_and_port(first_word(after))
                })
                .map(|(at, _)| at);
            check_socket(&body[..end.unwrap_or(body.len())])?;
            end
        }
        Scheme::Tcp | Scheme::Tls | Scheme::Group(_) | Scheme::Unknown => {
            let host_start = end_of_credentials(scheme, body);
            check_credentials(&body[..host_start])?;
            // A group's hosts, as in `redis+cluster://a:1, b:2?replicas=2`, run up to its path or query.
            let hosts_end = match scheme {
                Scheme::Group(_) => host_start + split_authority(&body[host_start..]).0.len(),
                _ => host_start,
            };
            // The semicolon in `?a=1;b=2`.
            let joins_parameters = |at: usize, after| {
                let name = first_word(after).split_once('=').map(|(name, _)| name);
                body[at..].starts_with(';') && name.is_some_and(url::is_word)
            };
            separators(body)
                .find(|(at, after)| *at >= hosts_end && !joins_parameters(*at, after))
                .map(|(at, _)| at)
        }
    };
    let body = body[..end.unwrap_or(body.len())].trim_end_matches(is_separator);
    Ok(text.len() - rest.len() + body.len())
}

/// The position of the last `@` that is not in the name of a Sentinel group, or zero.
fn end_of_credentials(scheme: Scheme, body: &str) -> usize {
    let (authority, tail) = split_authority(body);
    let (name, after) = split_authority(tail.strip_prefix('/').unwrap_or(tail));
    let is_in_name =
        scheme == Scheme::Group(Topology::Sentinel) && group::is_name(name) && !after.contains('@');
    let searched = if is_in_name { authority } else { body };
    searched.rfind('@').unwrap_or(0)
}

pub(super) fn until_next_url_or_comment(text: &str) -> &str {
    let last_at_sign = text.rfind('@').unwrap_or(0);
    let is_end = |(at, after): &(usize, &str)| match after.strip_prefix('#') {
        // In `:P@ss #1@host` the # is part of a password, which `check_no_comment` refuses.
        Some(comment) => {
            let spaced = text[*at..].starts_with(is_blank) && comment.starts_with(is_blank);
            spaced || *at >= last_at_sign || split_scheme(comment).is_some()
        }
        None => split_scheme(strip_opening_quote(after).map_or(after, |(url, _)| url)).is_some(),
    };
    separators(text)
        .find(is_end)
        .map_or(text, |(at, _)| &text[..at])
}

/// Refuses `redis://:secret@a:1,:secret@b:2`, which is also one URL with a long password.
fn check_credentials(credentials: &str) -> Result<(), ConfigError> {
    check_no_comment(credentials)?;
    let is_ambiguous = credentials.split('@').enumerate().any(|(index, part)| {
        part.split_once(is_separator).is_some_and(|(before, _)| {
            url::is_location(before) && (index == 0 || part.contains(':'))
        })
    });
    if is_ambiguous {
        return Err(ConfigError::new(SEVERAL_OR_ONE));
    }
    Ok(())
}

/// Refuses `unix:///a,/b` and `unix:///a,secret@b:2`, each of which is also one long path.
fn check_socket(socket: &str) -> Result<(), ConfigError> {
    check_no_comment(socket)?;
    let is_address = |word: &str| {
        ["/", "./", "../", "~/", "unix:"]
            .iter()
            .any(|start| word.starts_with(start))
            || word.rsplit('@').next().is_some_and(is_host_and_port)
    };
    if socket.split(is_separator).skip(1).any(is_address) {
        return Err(ConfigError::new(SEVERAL_OR_ONE));
    }
    Ok(())
}

/// Refuses `redis://a:1 #ops@b`, which is also a URL with the password `1 #ops`.
fn check_no_comment(text: &str) -> Result<(), ConfigError> {
    if separators(text).any(|(_, after)| after.starts_with('#')) {
        return Err(ConfigError::new(
            "a # before an @ may begin a comment or belong to a password; for a comment, put a \
             space after the # and before it; in a password, write %23",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_that_could_lose_a_master_or_show_a_password_are_refused() {
        for (text, cause, also_in_file) in [
            ("redis://a:1 #redis://b:2 redis://c:3", "hide a URL", false),
            (
                "redis://a # one redis://b # two redis://c",
                "hide a URL",
                false,
            ),
            ("a:1, #b:2", "hide a URL", false),
            ("\"a:1 # one '[::1]:2'\"", "hide a URL", false),
            (
                "redis://a:1,#redis://b:2,redis://c:3",
                "directly after",
                true,
            ),
            ("a:1;#b:2;c:3", "directly after", true),
            ("unix:///a.s,/b.s,/c.s", "or several", true),
            ("unix:///a.s ./b.s", "or several", true),
            ("unix:///a.s,s3cret@b:2", "or several", true),
            ("redis://127.0.0.1:1,s3cret@127.0.0.1:2", "or several", true),
            ("redis://a s3cret@b", "or several", true),
            ("redis://user:12;34@a:1", "or several", true),
            ("redis://a:1 #ops@x", "space after the #", true),
            ("redis://:s3cret@a:1 #ops@x", "space after the #", true),
            ("unix:///a #ops@x", "space after the #", true),
            ("redis://user:1?s3cret=x@host", "%40", true),
            ("redis://user:1?name=s3cret@host:1", "%40", true),
            ("redis://:p@s3cret:1?name=x@host", "%40", true),
        ] {
            let error = parse(text, false).expect_err(text).to_string();
            assert!(
                error.contains(cause) && !error.contains("s3cret"),
                "{text}: {error}"
            );
            assert_eq!(parse(text, true).is_err(), also_in_file, "{text}");
        }
    }

    #[test]
    fn doubtful_lists_get_a_warning() {
        for (text, count, expected) in [
            ("redis://a:1  ", 1, "has 1 master and"),
            ("'unix:///a '", 1, "has 1 master and"),
            (" b:2 c:3", 2, "has 2 masters and"),
            ("redis://a:1  redis://c:3", 2, "has 2 masters and"),
            (
                "redis://a:1?client_name=me@x b:2",
                2,
                "'client_name' is ignored",
            ),
            ("a:1 b:2  ,  c:3\r\n", 3, ""),
            ("\n  a:1  # since 12:30\n  # b:2\n  c:3\n  ", 2, ""),
        ] {
            let list = parse(text, false).expect(text);
            let warnings = list.warnings().concat();
            assert_eq!(list.urls().len(), count, "{text}");
            assert!(warnings.contains(expected), "{text}: {warnings}");
            assert_eq!(warnings.is_empty(), expected.is_empty(), "{text}");
        }
        assert!(parse(" a:1  b:2 ", true).unwrap().warnings().is_empty());
    }
}
