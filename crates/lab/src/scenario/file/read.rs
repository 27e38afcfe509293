//! Parses a scenario file. Unknown keys are errors, so that none is silently ignored.

use super::fault::{FaultSpec, KINDS};
use super::keys::{self, CLIENT, HEADER, Key, MASTERS, SETTING, names};
use super::lock::KIND;
use super::values::{Codec, Size, quote, text, unknown};
use super::{FileError, ScenarioFile, VERSION};
use encoding_rs::UTF_8;
use std::ops::Range;
use toml_edit::{Document, Item, TableLike, Value};

/// A partition stores its clients in a `u8`.
const MAX_CLIENTS: usize = 8;

/// An error at a range of bytes.
pub(super) struct Invalid {
    span: Option<Range<usize>>,
    pub(super) message: String,
}

/// A TOML table and its position.
pub(super) struct Table<'a> {
    pub(super) entries: &'a dyn TableLike,
    pub(super) span: Option<Range<usize>>,
}

impl ScenarioFile {
    /// Parses TOML in UTF-8, or in UTF-16 with a byte order mark.
    ///
    /// # Errors
    /// Invalid TOML, an unknown key or name, or a value beyond its limits.
    pub fn parse(bytes: &[u8]) -> Result<Self, FileError> {
        let source = decode(bytes).map_err(FileError)?;
        let line = |span: Option<Range<usize>>| {
            line_at(source.as_bytes(), span.map_or(0, |span| span.start))
        };
        let document = Document::parse(&source).map_err(|error| {
            let line = line(error.span());
            let content = quote(source.lines().nth(line - 1).unwrap_or_default());
            FileError(format!(
                "line {line}: invalid TOML in {content}: {}",
                error.message()
            ))
        })?;
        let root = Table {
            entries: document.as_table(),
            span: None,
        };
        root.scenario()
            .map_err(|error| FileError(format!("line {}: {}", line(error.span), error.message)))
    }
}

fn line_at(bytes: &[u8], offset: usize) -> usize {
    1 + bytes
        .iter()
        .take(offset)
        .filter(|byte| **byte == b'\n')
        .count()
}

fn decode(bytes: &[u8]) -> Result<String, String> {
    if bytes.len() > ScenarioFile::MAX_BYTES {
        return Err(format!(
            "the file exceeds {} KiB",
            ScenarioFile::MAX_BYTES / 1024
        ));
    }

    // A byte order mark overrides UTF-8. Windows PowerShell redirects output as UTF-16.
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if is_malformed {
        let offset = text.find(char::REPLACEMENT_CHARACTER).unwrap_or(0);
        let (line, encoding) = (line_at(text.as_bytes(), offset), encoding.name());
        return Err(format!(
            "line {line}: invalid {encoding}; save the file as UTF-8"
        ));
    }
    if text.contains('\0') {
        return Err("the file contains NUL bytes; save it as UTF-8 text".to_owned());
    }
    Ok(text
        .trim_start_matches('\u{feff}')
        .replace("\r\n", "\n")
        .replace('\r', "\n"))
}

impl<'a> Table<'a> {
    fn scenario(&self) -> Result<ScenarioFile, Invalid> {
        // A newer format may have keys that this version does not know.
        if let Some(version) = self.value("version")?.map(text)
            && version != VERSION.to_string()
        {
            let message = format!(
                "this quorumlock reads version {VERSION}, not {}",
                quote(&version)
            );
            return Err(self.invalid("version", &message));
        }
        let others = ["version", "client", "fault", "expect"];
        self.only(
            names(HEADER)
                .chain(names(SETTING))
                .chain(names(KIND))
                .chain(others),
        )?;
        if !self.entries.contains_key("version") {
            return Err(self.invalid(
                "version",
                &format!("missing; begin with `version = {VERSION}`"),
            ));
        }
        let mut file = ScenarioFile::empty();
        self.read(HEADER, file.size(), &mut file)?;
        self.read(&[MASTERS], file.size(), &mut file.setting)?;
        self.read(SETTING, file.size(), &mut file.setting)?;
        self.read(KIND, file.size(), &mut file.kind)?;
        let clients = self.tables("client")?;
        if !(1..=MAX_CLIENTS).contains(&clients.len()) {
            return Err(self.invalid(
                "client",
                &format!("expected 1 to {MAX_CLIENTS} [[client]] tables"),
            ));
        }
        for table in clients {
            let mut client = keys::default_client(file.size());
            table.only(names(CLIENT))?;
            table.read(CLIENT, file.size(), &mut client)?;
            file.clients.push(client);
        }
        for table in self.tables("fault")? {
            file.faults.push(table.fault(file.size())?);
        }
        for table in self.tables("expect")? {
            for (claim, _) in table.entries.iter() {
                let entry = keys::expectation(claim, table.required(claim)?);
                file.expected
                    .push(entry.map_err(|message| table.invalid(claim, &message))?);
            }
        }
        file.validate()
            .map_err(|(key, message)| self.invalid(key, &message))?;
        Ok(file)
    }

    pub(super) fn fault(&self, size: Size) -> Result<FaultSpec, Invalid> {
        let kind = KINDS.read(self.required("kind")?, size);
        let kind = kind.map_err(|message| self.invalid("kind", &message))?;
        self.only(kind.keys().map(|key| key.name).chain(["kind"]))?;
        for key in kind.required() {
            if self
                .required(key)?
                .as_array()
                .is_some_and(|array| array.is_empty())
            {
                return Err(self.invalid(key, "must not be empty"));
            }
        }
        let triggers = ["at", "chance", "when"].into_iter();
        if let Some(second) = triggers.filter(|key| self.entries.contains_key(key)).nth(1) {
            return Err(self.invalid(second, "a fault has only one of at, chance and when"));
        }
        let mut fault = FaultSpec::new(kind);
        self.read(kind.keys(), size, &mut fault)?;
        Ok(fault)
    }

    fn read<'k, T: 'k>(
        &self,
        keys: impl IntoIterator<Item = &'k Key<T>>,
        size: Size,
        target: &mut T,
    ) -> Result<(), Invalid> {
        for key in keys {
            if let Some(value) = self.value(key.name)? {
                (key.read)(target, value, size)
                    .map_err(|message| self.invalid(key.name, &message))?;
            }
        }
        Ok(())
    }

    /// Rejects every key that is not `valid`, with a hint if it is a misplaced top-level key.
    fn only(&self, valid: impl Iterator<Item = &'static str> + Clone) -> Result<(), Invalid> {
        let mut given = self.entries.iter().map(|(name, _)| name);
        match given.find(|name| !valid.clone().any(|valid| valid == *name)) {
            None => Ok(()),
            // `SETTING[0]` is `masters`, which is also a key of a client.
            Some(name)
                if names(HEADER)
                    .chain(names(&SETTING[1..]))
                    .chain(names(KIND))
                    .any(|key| key == name) =>
            {
                Err(self.invalid(
                    name,
                    "belongs at the top of the file, before the first table",
                ))
            }
            Some(name) => Err(Invalid {
                span: self.span_of(name),
                message: unknown("key", name, valid),
            }),
        }
    }

    fn value(&self, key: &str) -> Result<Option<&'a Value>, Invalid> {
        let value = |item: &'a Item| {
            item.as_value()
                .ok_or_else(|| self.invalid(key, "expected a value, found a table"))
        };
        self.entries.get(key).map(value).transpose()
    }

    fn required(&self, key: &str) -> Result<&'a Value, Invalid> {
        self.value(key)?
            .ok_or_else(|| self.invalid(key, "missing from this table"))
    }

    /// The tables under `key`, in any of TOML's notations.
    fn tables(&self, key: &str) -> Result<Vec<Self>, Invalid> {
        let table = |entries: &'a dyn TableLike, span| Some(Self { entries, span });
        let tables: Option<Vec<Self>> = match self.entries.get(key) {
            None => Some(Vec::new()),
            Some(Item::ArrayOfTables(all)) => {
                all.iter().map(|one| table(one, one.span())).collect()
            }
            Some(Item::Value(Value::Array(all))) => all
                .iter()
                .map(|one| table(one.as_inline_table()?, one.span()))
                .collect(),
            Some(one) => one
                .as_table_like()
                .and_then(|entries| Some(vec![table(entries, one.span())?])),
        };
        tables.ok_or_else(|| self.invalid(key, "expected a table"))
    }

    fn span_of(&self, key: &str) -> Option<Range<usize>> {
        let span = self.entries.key(key).and_then(toml_edit::Key::span);
        span.or_else(|| self.span.clone())
    }

    fn invalid(&self, key: &str, message: &str) -> Invalid {
        Invalid {
            span: self.span_of(key),
            message: format!("{}: {message}", key.escape_debug()),
        }
    }
}
