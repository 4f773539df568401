//! Lists the user documentation pages, README.md and those in docs/, in reading order. It does not parse
//! them.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

/// A page, with the name that messages use for it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Page {
    pub(crate) name: String,
    pub(crate) path: PathBuf,
}

impl Page {
    pub(crate) fn read(&self) -> Result<String> {
        std::fs::read_to_string(&self.path).with_context(|| self.name.clone())
    }
}

/// README.md first, then docs/ by name.
pub(crate) fn pages(root: &Path) -> Result<Vec<Page>> {
    let mut names = vec!["README.md".to_owned()];
    let docs = root.join("docs");
    if docs.exists() {
        for entry in std::fs::read_dir(&docs).context("docs")? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if Path::new(&name).extension().is_some_and(|kind| kind == "md") {
                names.push(format!("docs/{name}"));
            }
        }
    }
    names[1..].sort();
    Ok(names.into_iter().map(|name| Page { path: root.join(&name), name }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_readme_comes_first_and_other_files_are_no_pages() {
        let root = std::env::temp_dir().join(format!("xtask-pages-{}", std::process::id()));
        std::fs::create_dir_all(root.join("docs")).unwrap();
        for file in ["README.md", "docs/b.md", "docs/a.md", "docs/picture.png"] {
            std::fs::write(root.join(file), file).unwrap();
        }
        let found = pages(&root).unwrap();
        let names: Vec<&str> = found.iter().map(|page| page.name.as_str()).collect();
        assert_eq!(names, ["README.md", "docs/a.md", "docs/b.md"]);
        assert_eq!(found[2].read().unwrap(), "docs/b.md");
        std::fs::remove_dir_all(&root).unwrap();
    }
}
