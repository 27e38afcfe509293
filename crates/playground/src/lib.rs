//! The answers of `quorumlock study serve`, exported to `worker.js`. On other targets than
//! WebAssembly this crate is empty.
//!
//! It compiles the command's own source files, so that no published crate has to export them.
#![cfg(target_family = "wasm")]

#[path = "../../cli/src/output"]
mod output {
    mod hints;
    #[expect(dead_code, reason = "shared with the command")]
    pub(crate) mod sanitize;
}
#[path = "../../cli/src/commands/study/portable/mod.rs"]
mod portable;

use portable::playground::{scenarios, search, simulate};
use serde_json::json;
use wasm_bindgen::prelude::wasm_bindgen;

/// A panic would otherwise trap without its message.
#[wasm_bindgen(start)]
fn throw_panics() {
    std::panic::set_hook(Box::new(|panic| {
        wasm_bindgen::throw_str(&panic.to_string())
    }));
}

/// Answers a request to the server's path `question`, in JSON.
///
/// # Errors
/// Throws a string if the request is invalid. After any other exception the module is unusable.
#[wasm_bindgen]
pub fn answer(question: &str, request: &str) -> Result<String, String> {
    let result = match question {
        "scenarios" => {
            Ok(json!({ "scenarios": Vec::from_iter(scenarios().map(|(_, entry)| entry)) }))
        }
        "run" => simulate(request.as_bytes()),
        "search" => search(request.as_bytes()),
        _ => Err("not found".into()),
    };
    result
        .map(|json| json.to_string())
        .map_err(|refusal| refusal.to_string())
}
