//! EVAL and EVALSHA: a script runs on the real server, unless the test registered a replacement.

use std::collections::BTreeMap;
use std::fmt;

use super::store::Store;
use crate::resp::Reply;

/// The keys and arguments that a script was called with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScriptCall {
    /// `KEYS`.
    pub keys: Vec<Vec<u8>>,
    /// `ARGV`.
    pub args: Vec<Vec<u8>>,
}

type Matcher = Box<dyn Fn(&str) -> bool + Send>;
type Effect = Box<dyn Fn(&mut Store, &ScriptCall) -> Reply + Send>;

#[derive(Default)]
pub(super) struct Scripts {
    by_hash: BTreeMap<String, String>,
    registered: Vec<(Matcher, Effect)>,
}

impl fmt::Debug for Scripts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scripts")
            .field("by_hash", &self.by_hash)
            .field("registered", &self.registered.len())
            .finish()
    }
}

impl Scripts {
    pub(super) fn register(&mut self, matcher: Matcher, effect: Effect) {
        self.registered.push((matcher, effect));
    }

    /// The script text of an EVAL, or of an EVALSHA with a known hash.
    pub(super) fn text_of(&self, name: &str, args: &[Vec<u8>]) -> Option<String> {
        let first = String::from_utf8_lossy(args.get(1)?).into_owned();
        match name {
            "EVAL" => Some(first),
            "EVALSHA" => self.by_hash.get(&first.to_ascii_lowercase()).cloned(),
            _ => None,
        }
    }

    pub(super) fn load(&mut self, text: &str) -> String {
        let hash = sha1_smol::Sha1::from(text).digest().to_string();
        self.by_hash.insert(hash.clone(), text.to_owned());
        hash
    }

    /// SCRIPT LOAD, EXISTS, FLUSH.
    pub(super) fn manage(&mut self, args: &[Vec<u8>]) -> Reply {
        let word = |index: usize| {
            args.get(index)
                .map(|arg| String::from_utf8_lossy(arg).into_owned())
                .unwrap_or_default()
        };
        match word(1).to_ascii_uppercase().as_str() {
            "LOAD" => Reply::bulk(self.load(&word(2))),
            "EXISTS" => {
                let known = |arg: &Vec<u8>| {
                    self.by_hash
                        .contains_key(String::from_utf8_lossy(arg).as_ref())
                };
                Reply::Array(
                    args.iter()
                        .skip(2)
                        .map(|arg| Reply::Int(i64::from(known(arg))))
                        .collect(),
                )
            }
            "FLUSH" => {
                self.by_hash.clear();
                Reply::ok()
            }
            _ => Reply::Error("ERR unknown subcommand of SCRIPT".to_owned()),
        }
    }

    pub(super) fn run(
        &mut self,
        store: &mut Store,
        info: &str,
        name: &str,
        args: &[Vec<u8>],
    ) -> Reply {
        let Some(text) = self.text_of(name, args) else {
            return Reply::Error("NOSCRIPT No matching script. Please use EVAL.".to_owned());
        };
        self.load(&text);
        let count = args
            .get(2)
            .and_then(|arg| std::str::from_utf8(arg).ok()?.parse().ok())
            .unwrap_or(0);
        let rest = args.get(3..).unwrap_or_default();
        let (keys, values) = rest.split_at_checked(count).unwrap_or((rest, &[]));
        let call = ScriptCall {
            keys: keys.to_vec(),
            args: values.to_vec(),
        };
        if let Some((_, effect)) = self.registered.iter().find(|(matcher, _)| matcher(&text)) {
            return effect(store, &call);
        }
        // Scripts must see the same INFO as clients.
        let script = format!(
            "local redis = setmetatable({{call = function(name, ...) \
             if name:upper() == 'INFO' then return '{}' end \
             return redis.call(name, ...) end}}, {{__index = redis}}); {text}",
            info.as_bytes().escape_ascii()
        );
        let mut command = vec![b"EVAL".as_slice(), script.as_bytes()];
        command.extend(args.iter().skip(2).map(Vec::as_slice));
        store.call(&command)
    }
}
