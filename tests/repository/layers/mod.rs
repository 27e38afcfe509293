//! Layering: a file may import its own folder and lower ones.
//!
//! [`check`] applies that rule to a table of layers. A reader for each language supplies the imports.

mod python;
mod rust;

use crate::files::report;
use std::collections::BTreeMap;

/// The parts of a folder, by layer, lowest first. Parts of one layer may not import each other.
///
/// A part is an entry of the folder, without its extension. Several entries that form one part are
/// separated by spaces.
type Layers<'a> = [&'a [&'a str]];

/// A file in the folder under test, and what it imports from that folder.
struct Importer {
    /// The path from the repository's root.
    path: String,
    /// The entry of the folder that is this file or contains it.
    entry: String,
    /// The entries that it imports.
    imports: Vec<String>,
}

/// Fails if a file imports a part that is not below its own, or if the table and the folder differ.
fn check(layers: &Layers<'_>, files: &[Importer]) {
    report(&faults(layers, files));
}

fn faults(layers: &Layers<'_>, files: &[Importer]) -> Vec<String> {
    let mut places = BTreeMap::new();
    for (layer, parts) in layers.iter().enumerate() {
        for part in *parts {
            places.extend(part.split(' ').map(|entry| (entry, (layer, part))));
        }
    }

    let mut faults = Vec::new();
    for entry in places.keys() {
        if !files.iter().any(|file| file.entry == *entry) {
            faults.push(format!("`{entry}` has a layer, but no file"));
        }
    }

    for file in files {
        let Some(&(own_layer, own_part)) = places.get(&*file.entry) else {
            faults.push(format!("{}: `{}` has no layer", file.path, file.entry));
            continue;
        };
        for import in &file.imports {
            let place = places.get(&**import);
            if !place.is_some_and(|&(layer, part)| part == own_part || layer < own_layer) {
                faults.push(format!(
                    "{}: imports `{import}`, which is not in a layer below `{}`",
                    file.path, file.entry
                ));
            }
        }
    }
    faults
}

#[test]
fn only_imports_of_the_own_part_and_of_lower_layers_pass() {
    let file = |entry: &str, imports: &[&str]| Importer {
        path: format!("{entry}.rs"),
        entry: entry.to_owned(),
        imports: imports.iter().map(ToString::to_string).collect(),
    };
    let layers: &Layers<'_> = &[&["low"], &["left", "right twin"], &["gone"]];
    let files = [
        file("low", &["low", "left"]),
        file("left", &["low", "right"]),
        file("right", &["low", "twin"]),
        file("twin", &["right", "new"]),
        file("new", &[]),
    ];

    assert_eq!(
        faults(layers, &files),
        [
            "`gone` has a layer, but no file",
            "low.rs: imports `left`, which is not in a layer below `low`",
            "left.rs: imports `right`, which is not in a layer below `left`",
            "twin.rs: imports `new`, which is not in a layer below `twin`",
            "new.rs: `new` has no layer",
        ]
    );
}
