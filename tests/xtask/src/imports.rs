//! Finds the imports between the Rust files of each crate. The layering rules are elsewhere.
//!
//! It parses `use` trees and paths. It follows a module's re-exports into its submodules; a module that
//! re-exports anything else counts as its source. Names from globs and inline modules are not resolved, and
//! test code is ignored.

use std::collections::{BTreeMap, HashMap};

use crate::source::Source;

/// The longest chain of re-exports that is followed.
const REEXPORT_DEPTH_MAX: usize = 8;

/// The segments of a path.
type Segments = Vec<String>;

/// One file's use of an item that another file defines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Import {
    pub(crate) from: String,
    /// One-based.
    pub(crate) line: usize,
    pub(crate) to: String,
    pub(crate) name: String,
}

/// The paths and aliases in one file.
#[derive(Debug, Default)]
struct File {
    path: String,
    /// Every path in the file, with its one-based line.
    paths: Vec<(usize, Segments)>,
    /// The names that its `use` statements introduce, with their paths.
    aliases: HashMap<String, Segments>,
}

/// A crate's files by module path. The root's path is empty.
#[derive(Debug, Default)]
struct Modules(BTreeMap<Segments, File>);

/// All distinct imports that non-test code makes from other files of its crate. The crate root only connects
/// the modules, so imports from and to it are ignored.
pub(crate) fn all(sources: &[Source]) -> Vec<Import> {
    let mut crates: BTreeMap<&str, Modules> = BTreeMap::new();
    for source in sources.iter().filter(|source| source.product_lines() > 0) {
        if let Some((crate_dir, file)) = source.path.split_once("/src/") {
            let modules = crates.entry(crate_dir).or_default();
            modules.0.entry(module_of(file)).or_insert_with(|| File::parse(source));
        }
    }
    crates.values().flat_map(Modules::imports).collect()
}

fn module_of(file: &str) -> Segments {
    match file.strip_suffix(".rs") {
        Some("lib" | "main") | None => Segments::new(),
        Some(module) => module.split('/').map(str::to_owned).collect(),
    }
}

impl File {
    fn parse(source: &Source) -> Self {
        let product = |(line, code)| if source.is_test(line) { "" } else { code };
        let lines: Vec<&str> =
            source.code.iter().map(String::as_str).enumerate().map(product).collect();
        let code = lines.join("\n");
        let mut file = Self { path: source.path.clone(), ..Self::default() };
        let (mut at, mut line) = (0, 1);
        while let Some(byte) = code.as_bytes().get(at) {
            let length = match byte {
                b'_' | b'a'..=b'z' | b'A'..=b'Z' => file.parse_path(&code[at..], line),
                _ => 1,
            };
            line += code.as_bytes()[at..at + length].iter().filter(|byte| **byte == b'\n').count();
            at += length;
        }
        file
    }

    /// Parses the `use` statement or path at the start of `code`, and returns its length.
    fn parse_path(&mut self, code: &str, line: usize) -> usize {
        if let Some(tree) = code.strip_prefix("use").filter(|rest| rest.starts_with([' ', '\n']))
            && let Some((tree, _)) = tree.split_once(';')
        {
            let mut found = Vec::new();
            expand_use_tree(&[], tree, &mut found);
            for (path, alias) in found {
                self.paths.push((line, path.clone()));
                self.aliases.insert(alias, path);
            }
            return "use".len() + tree.len();
        }
        let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let (mut path, mut length) = (Segments::new(), 0);
        loop {
            let rest = &code[length..];
            let word = rest.find(|c| !is_word(c)).unwrap_or(rest.len());
            path.push(rest[..word].to_owned());
            length += word;
            match code[length..].strip_prefix("::") {
                Some(next) if next.starts_with(is_word) => length += "::".len(),
                _ => break,
            }
        }
        if path.len() > 1 {
            self.paths.push((line, path));
        }
        length
    }
}

/// Collects the paths of a `use` tree, each with its local name.
fn expand_use_tree(prefix: &[&str], tree: &str, found: &mut Vec<(Segments, String)>) {
    let tree = tree.trim();
    if let Some(branches) = tree.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) {
        let (mut depth, mut start) = (0_i32, 0);
        for (at, c) in branches.char_indices() {
            match c {
                '{' => depth += 1,
                '}' => depth -= 1,
                ',' if depth == 0 => {
                    expand_use_tree(prefix, &branches[start..at], found);
                    start = at + 1;
                }
                _ => {}
            }
        }
        return expand_use_tree(prefix, &branches[start..], found);
    }
    if let Some((head, rest)) = tree.split_once("::") {
        return expand_use_tree(&[prefix, &[head.trim()]].concat(), rest, found);
    }
    let (name, alias) = tree.split_once(" as ").unwrap_or((tree, tree));
    let leaf = if matches!(name, "self" | "") { &[][..] } else { &[name] };
    let path: Segments = prefix.iter().chain(leaf).map(|word| (*word).to_owned()).collect();
    let alias = if alias == "self" { path.last().cloned() } else { Some(alias.trim().to_owned()) };
    if let Some(alias) = alias.filter(|_| !name.is_empty()) {
        found.push((path, alias));
    }
}

impl Modules {
    fn imports(&self) -> Vec<Import> {
        let mut imports = BTreeMap::new();
        for (module, file) in self.0.iter().filter(|(module, _)| !module.is_empty()) {
            for (line, path) in &file.paths {
                let Some((to, name)) = self.resolve_item(module, path) else { continue };
                let Some(other) = self.0.get(&to).filter(|_| !to.is_empty() && to != *module)
                else {
                    continue;
                };
                let import = || Import {
                    from: file.path.clone(),
                    line: *line,
                    to: other.path.clone(),
                    name: name.clone(),
                };
                imports.entry((module, to.clone(), name.clone())).or_insert_with(import);
            }
        }
        imports.into_values().collect()
    }

    /// Resolves `path` in module `at` to the defining module and the item's name. Merely naming a module is
    /// not an import.
    fn resolve_item(&self, at: &[String], path: &[String]) -> Option<(Segments, String)> {
        match path.split_last() {
            Some((star, module)) if star == "*" => match self.resolve(at, module, 0)? {
                (module, None) => Some((module, star.clone())),
                (_, Some(_)) => None,
            },
            _ => self.resolve(at, path, 0).and_then(|(module, name)| Some((module, name?))),
        }
    }

    /// Resolves `path` to a module, and to an item's name unless the path names the module itself.
    fn resolve(
        &self,
        at: &[String],
        path: &[String],
        hops: usize,
    ) -> Option<(Segments, Option<String>)> {
        let (head, rest) = path.split_first().filter(|_| hops < REEXPORT_DEPTH_MAX)?;
        let absolute = match head.as_str() {
            "crate" => rest.to_vec(),
            "self" => [at, rest].concat(),
            "super" => {
                let ups = path.iter().take_while(|word| *word == "super").count();
                [&at[..at.len().saturating_sub(ups)], &path[ups..]].concat()
            }
            _ if self.0.contains_key(&[at, &path[..1]].concat()) => [at, path].concat(),
            alias => {
                let target = self.0.get(at)?.aliases.get(alias)?;
                return self.resolve(at, &[target.as_slice(), rest].concat(), hops + 1);
            }
        };
        let depth =
            (0..=absolute.len()).rev().find(|depth| self.0.contains_key(&absolute[..*depth]))?;
        let (module, rest) = absolute.split_at(depth);
        let Some((name, rest)) = rest.split_first() else { return Some((absolute, None)) };
        let here = Some((module.to_vec(), Some(name.clone())));
        let Some(target) = self.0.get(module)?.aliases.get(name) else { return here };
        let found = self.resolve(module, &[target.as_slice(), rest].concat(), hops + 1);
        let is_below = found.as_ref().is_some_and(|(to, _)| to.starts_with(module));
        if is_below || at.starts_with(module) { found } else { here }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(files: &[(&str, &str)]) -> Vec<String> {
        let sources: Vec<Source> = files
            .iter()
            .map(|(path, text)| Source::parse(&format!("a/src/{path}"), text))
            .collect();
        let short = |path: &str| path.trim_start_matches("a/src/").to_owned();
        let line = |import: Import| {
            format!(
                "{}:{} -> {}: {}",
                short(&import.from),
                import.line,
                short(&import.to),
                import.name
            )
        };
        all(&sources).into_iter().map(line).collect()
    }

    #[test]
    fn names_are_followed_to_the_file_that_has_them() {
        let files = [
            ("lib.rs", "mod x;\nmod y;\nuse other as away;\npub use y::Kept;\n"),
            (
                "x.rs",
                "use crate::{\n    away::Gone,\n    y::{self, Deep as D},\n};\nfn f() { y::g() }\n",
            ),
            ("y.rs", "mod deep;\npub use deep::Deep;\npub fn g() {}\npub struct Kept;\n"),
            ("y/deep.rs", "use super::g;\nfn f() -> crate::Kept { super::super::x::f() }\n"),
            (
                "z.rs",
                "use crate::y;\n// crate::x::f\n#[cfg(test)]\nmod tests { use crate::x::f; }\n",
            ),
        ];
        assert_eq!(
            found(&files),
            [
                "x.rs:5 -> y.rs: g",
                "x.rs:1 -> y/deep.rs: Deep",
                "y.rs:2 -> y/deep.rs: Deep",
                "y/deep.rs:2 -> x.rs: f",
                "y/deep.rs:2 -> y.rs: Kept",
                "y/deep.rs:1 -> y.rs: g",
            ]
        );
    }

    #[test]
    fn an_import_through_a_sibling_depends_on_that_sibling() {
        let files = [
            ("x.rs", "use crate::y::A;\n"),
            ("y.rs", "pub use crate::z::A;\n"),
            ("z.rs", "pub struct A;\n"),
        ];
        assert_eq!(found(&files), ["x.rs:1 -> y.rs: A", "y.rs:1 -> z.rs: A"]);
    }

    #[test]
    fn cyclic_re_exports_and_truncated_source_terminate() {
        let files = [
            ("x.rs", "pub use crate::y::A;\npub use serde;\nfn f() { serde::x() }\n"),
            ("y.rs", "pub use crate::x::A;\nuse crate::x::*;\nuse crate::{x::{B, C"),
        ];
        assert_eq!(found(&files), ["x.rs:1 -> y.rs: A", "y.rs:2 -> x.rs: *", "y.rs:1 -> x.rs: A"]);
    }
}
