//! Keeps log filters working that name a module by its path in an earlier release.
//!
//! A log target is a module path, so renaming a module that logs needs a line in `aliases.txt`: the old path
//! and the current one.

use tracing_subscriber::filter::Targets;

const ALIASES: &str = include_str!("aliases.txt");

/// Gives each renamed module the level of its old path, unless `filter` also names the current one.
pub(super) fn resolve(filter: &Targets) -> Targets {
    let only_for = |path: &str, other: &str| {
        let matching = filter.iter().filter(|(prefix, _)| path.starts_with(prefix));
        let (prefix, level) = matching.max_by_key(|(prefix, _)| prefix.len())?;
        (!other.starts_with(prefix)).then_some(level)
    };
    let renamed = ALIASES.lines().filter_map(|line| line.split_once(' '));
    let added = renamed
        .filter(|(old, new)| only_for(new, old).is_none())
        .filter_map(|(old, new)| Some((new, only_for(old, new)?)));
    filter.clone().with_targets(added)
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn old_crate_and_module_names_select_the_renamed_modules() {
        let debugs = |filter: &str, target| {
            resolve(&filter.parse().unwrap()).would_enable(target, &Level::DEBUG)
        };
        let driver = "ottla_replication::peer::driver";
        assert!(debugs("warn,ottla_replication::peer::driving=debug", driver));
        assert!(!debugs("debug,ottla_replication::peer::driving=off", driver));
        assert!(!debugs(&format!("ottla_replication::peer::driving=debug,{driver}=info"), driver));
        assert!(!debugs("warn,ottla_gate=debug", driver));
        assert!(debugs("warn,ottla_gate=debug", "ottla_authentication::tls"));
    }
}
