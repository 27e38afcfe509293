//! The layers of the Rust code, and a reader of its imports.
//!
//! Every path that starts with `crate::` or `super::` is an import, in a `use` or elsewhere. The
//! reader relies on rustfmt's indentation to find the end of an inline module.

use super::{Importer, check};
use crate::files::{File, sources};
use std::collections::BTreeMap;

/// A path from the crate's root, such as `["engine", "shared", "Core"]`.
type Path = Vec<String>;

#[test]
fn the_librarys_modules_import_only_lower_layers() {
    check(
        &[
            &["quorum"],
            &["config", "sys"],
            &["master"],
            &["answer"],
            &["error"],
            &["guarded"],
            &["telemetry"],
            &["engine"],
            &["lock"],
            &["blocking", "postgres", "testing"],
            &["any"],
            &["__private fuzz"],
            &["lib pages simulation"],
        ],
        &importers("src", "lib"),
    );
}

#[test]
fn the_engines_folders_import_only_lower_layers() {
    let files = importers("src/engine", "mod");

    // The callers' threads and the engine's thread meet only in `shared`.
    let two_sides = ["caller", "client tasks driver thread"];
    check(&[&["shared"], &two_sides, &["mod"]], &files);
    check(
        &[
            &["shared"],
            &["caller", "client"],
            &["tasks"],
            &["driver"],
            &["thread"],
            &["mod"],
        ],
        &files,
    );
}

#[test]
fn the_postgres_folders_import_only_lower_layers() {
    check(
        &[
            &["fault", "key"],
            &["libpq", "limit"],
            &["session"],
            &["pool"],
            &["lock"],
            &["barriers front_ends handle listing periods request transaction"],
            &["mod"],
        ],
        &importers("src/postgres", "mod"),
    );
}

#[test]
fn the_commands_folders_import_only_lower_layers() {
    check(
        &[
            &["sys"],
            &["output"],
            &["args"],
            &["client"],
            &["commands"],
            &["main usage proptests"],
        ],
        &importers("crates/cli/src", "main"),
    );
}

/// The files of the module in `folder`, whose own file is `root`.
///
/// A name that the root re-exports counts for the entry that defines it, and any other item of the
/// root for the root.
fn importers(folder: &str, root: &str) -> Vec<Importer> {
    let mut files = sources(&[folder]);
    files.retain(|file| file.path.ends_with(".rs"));
    let entry_of = |file: &File| name_at(&file.path[folder.len() + 1..]).to_owned();

    let root_file = files.iter().find(|file| entry_of(file) == root).unwrap();
    let module = module_of(&root_file.path);
    let mut entries = re_exports(&root_file.code());
    entries.extend(files.iter().map(|file| (entry_of(file), entry_of(file))));

    let imported_entry = |path: &Path| {
        let name = path.strip_prefix(&module[..])?.first()?;
        Some(entries.get(name).map_or(root, String::as_str).to_owned())
    };
    let importer = |file: &File| Importer {
        path: file.path.clone(),
        entry: entry_of(file),
        imports: paths_in(file).iter().filter_map(imported_entry).collect(),
    };
    files.iter().map(importer).collect()
}

fn module_of(file: &str) -> Path {
    let (_, in_crate) = file.split_once("src/").unwrap();
    let names = in_crate.trim_end_matches(".rs").split('/');
    let modules = names.filter(|name| !matches!(*name, "mod" | "lib" | "main"));
    modules.map(str::to_owned).collect()
}

/// The names that a module imports from its children, each with that child.
fn re_exports(code: &str) -> BTreeMap<String, String> {
    let paths = code.split("use ").skip(1).flat_map(|rest| expand(rest).0);
    let from_children = paths.filter(|path| code.contains(&format!("mod {};", path[0])));
    from_children
        .map(|path| (path[path.len() - 1].clone(), path[0].clone()))
        .collect()
}

/// The paths that a file names through `crate::` or `super::`.
fn paths_in(file: &File) -> Vec<Path> {
    let code = file.code();
    let mut module = module_of(&file.path);
    let mut module_ends = Vec::new();
    let mut found = Vec::new();

    let mut line_start = 0;
    for line in code.split_inclusive('\n') {
        if let [.., "mod", name, "{"] = Vec::from_iter(line.split_whitespace())[..] {
            let indent = &line[..line.len() - line.trim_start().len()];
            module_ends.push(format!("{indent}}}"));
            module.push(name.to_owned());
        } else if module_ends.pop_if(|end| end == line.trim_end()).is_some() {
            module.pop();
        }

        let starts = line.match_indices("crate::");
        for (at, _) in starts.chain(line.match_indices("super::")) {
            if !line[..at].ends_with("super::") {
                let (paths, _) = expand(&code[line_start + at..]);
                found.extend(paths.into_iter().map(|path| resolve(&module, path)));
            }
        }
        line_start += line.len();
    }
    found
}

/// Makes a path that is written in `module` absolute.
fn resolve(module: &Path, path: Path) -> Path {
    let mut resolved = module.clone();
    for name in path {
        match &*name {
            "crate" => resolved.clear(),
            "super" => drop(resolved.pop()),
            "self" => {}
            _ => resolved.push(name),
        }
    }
    resolved
}

/// The paths of the tree that `text` starts with, such as `a::{b, c::d}`, and the text after it.
fn expand(text: &str) -> (Vec<Path>, &str) {
    if let Some(mut rest) = text.strip_prefix('{') {
        let mut paths = Vec::new();
        loop {
            rest = rest.trim_start_matches([',', ' ', '\n']);
            if let Some(after_list) = rest.strip_prefix('}') {
                return (paths, after_list);
            }
            let (more, after_item) = expand(rest);
            paths.extend(more);

            // Skips an `as` and its name.
            rest = &after_item[after_item.find([',', '}']).unwrap()..];
        }
    }

    let name = name_at(text);
    let rest = &text[name.len()..];
    let (mut paths, rest) = rest.strip_prefix("::").map_or((vec![vec![]], rest), expand);
    for path in &mut paths {
        path.insert(0, name.to_owned());
    }
    (paths, rest)
}

/// The identifier that `text` starts with, which may be empty.
fn name_at(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_');
    &text[..end.unwrap_or(text.len())]
}

#[test]
fn paths_are_resolved_through_lists_and_inline_modules() {
    let text = "use crate::{a::{self, B as C}, d};\n\
                mod tests {\n    use super::super::e;\n}\n\
                fn f() { super::g::h(); } // crate::i\n";
    let file = File {
        path: "src/outer/inner.rs".to_owned(),
        text: text.to_owned(),
    };

    let paths = Vec::from_iter(paths_in(&file).iter().map(|path| path.join("::")));
    assert_eq!(paths, ["a", "a::B", "d", "outer::e", "outer::g::h"]);
}
