//! Reads the YAML files, and the schemas and passwords that they name. It is the only module here that reads
//! files or variables.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use ottla_config::encoding::decode_lines;
use ottla_security::acl::misspelled_group_warning;

use super::declaration::{Declaration, Password, PasswordSource};
use super::{ApplyError, Problem, native, require_none, strimzi, yaml};

const FILE_BYTES_MAX: usize = 16 << 20;

/// Reads files, the `.yaml` and `.yml` files of directories, and stdin for `-`.
///
/// # Errors
/// Every mistake that was found, each with its file and line.
pub fn load(paths: &[PathBuf]) -> Result<Declaration, ApplyError> {
    let (mut declared, mut problems) = (Declaration::default(), Vec::new());
    for path in paths {
        match expand(path) {
            Ok(files) => problems.extend(files.iter().flat_map(|file| add(&mut declared, file))),
            Err(cause) => problems.push(Problem::invalid(&path.display().to_string(), cause)),
        }
    }
    for schema in &mut declared.schemas {
        if let Some(path) = &schema.file {
            match read_file(path) {
                Ok(text) => schema.text = text,
                Err(cause) => {
                    let message = format!("{}: {cause}", path.display());
                    problems.push(Problem::invalid(&schema.at, message));
                    continue;
                }
            }
        }
        // A registry would take an empty schema for the latest version.
        if schema.text.trim().is_empty() {
            problems.push(Problem::invalid(&schema.at, "the schema is empty"));
        }
    }
    problems.extend(read_passwords(&mut declared));
    declared.name_quotas_of_users();
    require_none(problems)?;
    if declared.strimzi_clusters.len() > 1 {
        let names = Vec::from_iter(declared.strimzi_clusters.iter().map(String::as_str)).join(", ");
        declared.warnings.push(format!("the manifests for {names} all go to this one cluster"));
    }
    let principals = declared.principals.keys().map(String::as_str);
    declared.warnings.extend(misspelled_group_warning(principals));
    Ok(declared)
}

fn expand(path: &Path) -> Result<Vec<PathBuf>, String> {
    if path == Path::new("-") || !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    find_files(path, &mut files).map_err(|error| error.to_string())?;
    if files.is_empty() {
        return Err("the directory has no .yaml or .yml file".to_owned());
    }
    files.sort();
    Ok(files)
}

/// Includes subdirectories, or pruning would remove what their files declare. Hidden ones hold a mounted
/// volume's second copy.
fn find_files(directory: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in directory.read_dir()? {
        let entry = entry?;
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().to_ascii_lowercase());
        if name.starts_with('.') || name.starts_with("kustomization.") {
            continue;
        }
        if path.is_dir() {
            find_files(&path, files)?;
        } else if name.ends_with(".yaml") || name.ends_with(".yml") {
            files.push(path);
        }
    }
    Ok(())
}

fn add(declared: &mut Declaration, path: &Path) -> Vec<Problem> {
    let (name, text) = if path == Path::new("-") {
        ("stdin".to_owned(), read(std::io::stdin()))
    } else {
        (path.display().to_string(), read_file(path))
    };
    let text = text.map_err(|cause| Problem::invalid(&name, cause));
    let documents = match text.and_then(|text| yaml::parse(&name, &text)) {
        Ok(documents) => documents,
        Err(problem) => return vec![problem],
    };
    // A command that feeds the pipe has probably failed.
    if documents.is_empty() && path == Path::new("-") {
        return vec![Problem::invalid(&name, "it is empty")];
    }
    let directory = path.parent().unwrap_or(path);
    let mut problems = Vec::new();
    for document in &documents {
        problems.extend(if strimzi::is_manifest(document) {
            strimzi::read(declared, document)
        } else if let Some(repeated) = document.repeated_keys().first() {
            let name = repeated.path.last().unwrap_or(&"");
            vec![repeated.key.error(format!("the key {name} is repeated"))]
        } else {
            native::read(declared, document, directory)
        });
    }
    problems
}

fn read_file(path: &Path) -> Result<String, String> {
    read(File::open(path).map_err(|error| error.to_string())?)
}

fn read(input: impl Read) -> Result<String, String> {
    let mut bytes = Vec::new();
    let mut limited = input.take(FILE_BYTES_MAX as u64 + 1);
    limited.read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err(format!("the file exceeds the limit of {} MiB", FILE_BYTES_MAX >> 20));
    }
    decode_lines(&bytes).map_err(|error| error.to_string())
}

/// A password that cannot be read is a problem only once a plan needs it, so a check for drift needs none.
fn read_passwords(declared: &mut Declaration) -> Vec<Problem> {
    let (mut problems, mut derived) = (Vec::new(), BTreeMap::new());
    for user in declared.users.values_mut() {
        let variable = user.source.variable().unwrap_or_default();
        let password = match &user.source {
            // As in `ottla user set`, the password is the first line.
            PasswordSource::File(path) => read_file(path)
                .map(|text| text.lines().next().unwrap_or_default().to_owned())
                .map_err(|cause| format!("{}: {cause}", path.display())),
            _ => {
                std::env::var(&variable).map_err(|_| format!("the variable {variable} is not set"))
            }
        };
        user.password = password.and_then(|text| match text.as_str() {
            "" => Err("its password is empty".to_owned()),
            _ => Ok(Password(text)),
        });
        // Otherwise the users `a.b` and `a-b` would share a password that nobody meant them to.
        if user.password.is_ok()
            && matches!(user.source, PasswordSource::Secret(..) | PasswordSource::Implicit(_))
            && let Some((source, at)) =
                derived.insert(variable.clone(), (user.source.clone(), user.at.clone()))
            && source != user.source
        {
            let message = format!("{variable} is also the password at {at}: name another source");
            problems.push(Problem::invalid(&user.at, message));
        }
    }
    problems
}
