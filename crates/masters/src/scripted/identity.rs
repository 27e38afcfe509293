//! The server that a scripted master pretends to be: its INFO, its logins and its commands for deletes.

use crate::log::Request;
use crate::resp::{Reply, encode_command};

const DELIFEQ: &str = "if redis.call('GET', KEYS[1]) == ARGV[1] then \
    return redis.call('DEL', KEYS[1]) end return 0";
/// Precedes `DELIFEQ`, since `DELEX` has an error of its own.
const DELEX_TYPE_CHECK: &str = "if type(redis.pcall('GET', KEYS[1])) == 'table' then return \
    redis.error_reply('ERR Key should be of string type if conditions are specified') end";

#[derive(Debug)]
pub(super) struct Identity {
    /// The lines of INFO. An empty one separates two sections.
    info: Vec<String>,
    pub(super) has_delifeq: bool,
    pub(super) has_delex: bool,
}

/// How a command gets its normal reply.
pub(super) enum Handling {
    Answer(Reply),
    /// The real server answers this encoded command.
    Forward(Vec<u8>),
}

impl Identity {
    /// A primary that has been up for a day, with a run ID of its own.
    pub(super) fn new(port: u16) -> Self {
        let process = std::process::id();
        let run_id = format!("{:040x}", u64::from(process) << 16 | u64::from(port));
        let info = format!(
            "# Server\nredis_version:7.2.0\nredis_mode:standalone\nprocess_id:{process}\n\
             run_id:{run_id}\ntcp_port:{port}\nuptime_in_seconds:86400\n\n\
             # Memory\nmaxmemory:0\nmaxmemory_policy:noeviction\n\n\
             # Stats\nevicted_keys:0\n\n\
             # Replication\nrole:master\nconnected_slaves:0\nmaster_replid:{run_id}\n\
             second_repl_offset:-1"
        );
        Self {
            info: info.lines().map(str::to_owned).collect(),
            has_delifeq: false,
            has_delex: false,
        }
    }

    pub(super) fn set_info(&mut self, field: &str, value: &str) {
        let start = format!("{field}:");
        match self.info.iter_mut().find(|line| line.starts_with(&start)) {
            Some(line) => *line = start + value,
            None => self.info.push(start + value),
        }
    }

    pub(super) fn remove_info(&mut self, field: &str) {
        let start = format!("{field}:");
        self.info.retain(|line| !line.starts_with(&start));
    }

    pub(super) fn handle(&self, request: &Request) -> Handling {
        let args = &request.args;
        let arg = |index| args.get(index).map(Vec::as_slice).unwrap_or_default();
        let is = |index, word: &str| arg(index).eq_ignore_ascii_case(word.as_bytes());
        let forward = |args: &[Vec<u8>]| Handling::Forward(encode_command(args));
        let delete_if = |script: &str, token| {
            Handling::Forward(encode_command(&[
                b"EVAL",
                script.as_bytes(),
                b"1",
                arg(1),
                token,
            ]))
        };

        let name = request.name();
        match &*name {
            // Without the credentials.
            "HELLO" => forward(args.get(..2).unwrap_or(args)),
            "CLIENT" if is(1, "id") => forward(args),
            "AUTH" | "SELECT" | "CLIENT" | "QUIT" | "RESET" | "READONLY" => {
                Handling::Answer(Reply::ok())
            }
            "INFO" => Handling::Answer(Reply::bulk(self.info_text(arg(1)))),
            "COMMAND" if is(1, "info") => {
                let entries = args.iter().skip(2).map(|name| self.command_info(name));
                Handling::Answer(Reply::Array(entries.collect()))
            }
            "EVAL" if args.len() > 1 => {
                let mut args = args.clone();
                args[1].splice(..0, self.script_prelude().into_bytes());
                forward(&args)
            }
            _ if !self.has_command(&name) => {
                Handling::Answer(Reply::Error(format!("ERR unknown command '{name}'")))
            }
            "DELIFEQ" => delete_if(DELIFEQ, arg(2)),
            "DELEX" if is(2, "ifeq") => delete_if(&format!("{DELEX_TYPE_CHECK} {DELIFEQ}"), arg(3)),
            "DELEX" => Handling::Forward(encode_command(&[b"DEL", arg(1)])),
            _ => forward(args),
        }
    }

    /// The `wanted` section of INFO, or all of them if it names none.
    fn info_text(&self, wanted: &[u8]) -> String {
        let title = format!("# {}", wanted.escape_ascii());
        let mut sections = self.info.split(String::is_empty);
        let section = sections.find(|lines| lines[0].eq_ignore_ascii_case(&title));
        section.unwrap_or(&self.info).join("\r\n") + "\r\n"
    }

    /// Makes a script see the same INFO as clients.
    fn script_prelude(&self) -> String {
        format!(
            "local redis = setmetatable({{call = function(name, ...) \
             if name:upper() == 'INFO' then return '{}' end \
             return redis.call(name, ...) end}}, {{__index = redis}}); ",
            self.info_text(b"all").as_bytes().escape_ascii()
        )
    }

    fn has_command(&self, name: &str) -> bool {
        match name {
            "DELIFEQ" => self.has_delifeq,
            "DELEX" => self.has_delex,
            _ => true,
        }
    }

    fn command_info(&self, name: &[u8]) -> Reply {
        if !self.has_command(&String::from_utf8_lossy(name).to_ascii_uppercase()) {
            return Reply::Nil;
        }

        // The fields are: name, arity, flags, first key, last key and key step.
        let name = Reply::bulk(name.to_ascii_lowercase());
        let mut fields = vec![name, Reply::Int(-1), Reply::Array(Vec::new())];
        fields.extend([1, 1, 1].map(Reply::Int));
        Reply::Array(fields)
    }
}
