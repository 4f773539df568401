//! Reads the configs that are set for the source's groups.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{DescribeConfigsRequest, ListConfigResourcesRequest};
use ottla_client::error::ClientError;
use ottla_client::groups::ListedGroup;
use ottla_client::{Client, text};
use ottla_coordinator::metadata::ResourceType;
use ottla_mirroring_model::admin::{Findings, Problem};
use ottla_mirroring_model::entries::{GroupConfigs, name_some};
use ottla_mirroring_model::patterns::NameFilter;
use ottla_protocol::error_code::ErrorCode;

const GROUP: i8 = ResourceType::Group.id();
const DYNAMIC_GROUP_CONFIG: i8 = 8;
const GROUPS_PER_REQUEST: usize = 250;

/// The groups in `copied` are always read, because their configs may have been deleted.
pub(crate) async fn read(
    source: &Client,
    filter: &NameFilter,
    listed: &BTreeMap<String, ListedGroup>,
    copied: BTreeSet<String>,
) -> Result<(GroupConfigs, Findings), ClientError> {
    let mut configured = copied;
    let mut names = BTreeSet::new();
    match list_configured(source).await? {
        Some(found) => configured.extend(found),
        None => {
            let has_configs = |group: &&ListedGroup| !matches!(&*group.kind, "classic" | "");
            names.extend(listed.values().filter(has_configs).map(|group| group.id.clone()));
        }
    }
    let names: Vec<&String> =
        names.union(&configured).filter(|name| filter.matches(name)).collect();
    let requests =
        Vec::from_iter(names.chunks(GROUPS_PER_REQUEST).map(|names| describe(source, names)));
    let configs = GroupConfigs::from_iter(try_join_all(requests).await?.into_iter().flatten());
    let missing: Vec<_> = names.into_iter().filter(|name| !configs.contains_key(*name)).collect();
    let cause = format!("cannot read the configs of groups on the source: {}", name_some(&missing));
    let fix = "allow the mirror's principal DescribeConfigs on them";
    let mut findings = Findings::default();
    if missing.iter().any(|name| configured.contains(*name)) {
        let fix = format!("{fix}, or run `ottla mirror create` with --exclude-groups");
        findings.problems.push(Problem::new(cause, fix));
    } else if !missing.is_empty() {
        findings.notes.push(format!("{cause}; if they have any, {fix}"));
    }
    Ok((configs, findings))
}

/// The groups that have configs. `None` before Kafka 4.1, and without DescribeConfigs on the cluster.
async fn list_configured(source: &Client) -> Result<Option<Vec<String>>, ClientError> {
    // Version 0 lists only client metrics, and its response looks like that of a cluster without configs.
    let has_types = std::sync::OnceLock::new();
    let build = |version| {
        let types = has_types.get_or_init(|| version >= 1).then_some(GROUP);
        ListConfigResourcesRequest::default().with_resource_types(types.into_iter().collect())
    };
    let response = match source.send_any(build).await {
        Err(ClientError::Unsupported { .. }) => return Ok(None),
        response => response?,
    };
    let names = response.config_resources.iter().map(|found| found.resource_name.to_string());
    Ok((response.error_code == 0 && has_types.get() == Some(&true)).then(|| names.collect()))
}

/// Omits the groups that the source refuses to describe.
async fn describe(source: &Client, names: &[&String]) -> Result<GroupConfigs, ClientError> {
    let all =
        DescribeConfigsResource::default().with_resource_type(GROUP).with_configuration_keys(None);
    let resources = names.iter().map(|name| all.clone().with_resource_name(text(name)));
    let request = DescribeConfigsRequest::default().with_resources(resources.collect());
    let mut configs = GroupConfigs::new();
    for result in source.send_any(|_| request.clone()).await?.results {
        let name = result.resource_name.to_string();
        let code = ErrorCode::from_code(result.error_code);
        if code.retriable() {
            return Err(ClientError::rejected(format!("configs of group {name}"), code));
        }
        if code.is_none() && names.contains(&&name) {
            let set =
                result.configs.into_iter().filter(|one| one.config_source == DYNAMIC_GROUP_CONFIG);
            let values = set.filter_map(|one| Some((one.name.to_string(), one.value?.to_string())));
            configs.insert(name, values.collect());
        }
    }
    Ok(configs)
}
