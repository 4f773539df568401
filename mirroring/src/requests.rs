//! Executes operators' requests on the active controller. The caller has authorized them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::DescribeClusterRequest;
use ottla_client::metadata::TopicView;
use ottla_coordinator::metadata::Validation;
use ottla_mirroring_model::admin::{
    Findings, MirrorState, MirrorStatus, Operation, Phase, Plan, PlannedTopic, Problem, Refusal,
    Request, Response, Settings, TAG, TopicChange,
};
use ottla_mirroring_model::entries::{AdoptEntries, name_some};
use ottla_mirroring_model::operations::{self, Define, Operate};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Offset;

use crate::context::{Context, SourceView, TopicScope};
use crate::controller::Controllers;
use crate::topic_sync::{TopicSync, TopicsSynced};
use crate::{calls, preview, security, survey, survey_link, topics};

const TIMEOUT: Duration = Duration::from_secs(25);

pub(crate) async fn execute(
    context: &Arc<Context>,
    controllers: &Controllers,
    request: Request,
) -> Response {
    let work = async {
        if !context.parts.is_controller() || !context.parts.metadata.is_loaded() {
            return Err(ErrorCode::NotController.into());
        }
        match request {
            Request::Status { mirror, is_fresh } => {
                status(context, controllers, mirror, is_fresh, None).await
            }
            Request::Verify { mirror, topics, id } => {
                verify(context, controllers, &mirror, &topics, id).await
            }
            Request::Preview { mirror, topics, operation } => {
                operations::definition(&context.parts.metadata.image(), &mirror)?;
                let found =
                    controllers.reconcile(context).into_iter().find(|one| one.name == mirror);
                let controller = found.ok_or(ErrorCode::NotController)?;
                Box::pin(preview::run(context, &controller, &topics, operation))
                    .await
                    .map(Response::Preview)
            }
            Request::Check { mirror, settings } => define(context, mirror, settings, true).await,
            Request::Create { mirror, settings, dry_run } => {
                define(context, mirror, settings, dry_run).await
            }
            Request::Change { mirror, topics, operation, dry_run } => {
                let (source_starts, validation) =
                    (BTreeMap::new(), Validation::from_validate_only(dry_run));
                change(context, Operate { mirror, topics, operation, source_starts, validation })
                    .await
            }
        }
    };
    let result = context.parts.clock.timeout(TIMEOUT, work).await;
    result
        .unwrap_or_else(|| Err(ErrorCode::RequestTimedOut.into()))
        .unwrap_or_else(Response::Refused)
}

async fn status(
    context: &Arc<Context>,
    controllers: &Controllers,
    mirror: Option<String>,
    is_fresh: bool,
    verify: Option<(u64, Vec<u128>)>,
) -> Result<Response, Refusal> {
    let mut all = controllers.reconcile(context);
    if let Some(name) = &mirror {
        operations::definition(&context.parts.metadata.image(), name)?;
        all.retain(|one| one.name == *name);
    }
    let statuses = if is_fresh {
        join_all(Vec::from_iter(all.iter().map(|one| one.fresh_status(verify.clone())))).await
    } else {
        all.iter().map(|one| one.latest()).collect()
    };
    let statuses = Vec::from_iter(statuses.into_iter().flatten());
    // If the mirror was deleted meanwhile, the client's retry is told so.
    if !context.parts.is_controller() || mirror.is_some() && statuses.is_empty() {
        return Err(ErrorCode::NotController.into());
    }
    Ok(Response::Status(statuses))
}

async fn verify(
    context: &Arc<Context>,
    controllers: &Controllers,
    mirror: &str,
    topics: &[String],
    id: u64,
) -> Result<Response, Refusal> {
    let (parts, image) = (&context.parts, context.parts.metadata.image());
    let selected = operations::select(&image, mirror, topics)?;
    let verify = Some((id, selected.iter().map(|(topic, _)| topic.id.as_u128()).collect()));
    let status = status(context, controllers, Some(mirror.to_owned()), true, verify);
    let (response, view) =
        futures_util::join!(status, Box::pin(context.view(mirror, TopicScope::All)));
    let (mut response, definition) = (response?, operations::definition(&image, mirror)?);
    if let Response::Status(all) = &mut response
        && let Some(status) = all.first_mut()
        && let Err(problem) = view.and_then(|view| {
            TopicSync { parts, view: &view, mirror, definition, adopt: false, is_preview: true }
                .add_uncopied(status)
        })
        && !status.findings.problems.contains(&problem)
    {
        status.findings.problems.push(problem);
    }
    Ok(response)
}

async fn define(
    context: &Context,
    name: String,
    settings: Settings,
    is_preview: bool,
) -> Result<Response, Refusal> {
    let (parts, mirror, adopt) = (&context.parts, name.as_str(), settings.adopt);
    let view = &context.view(mirror, TopicScope::All).await?;
    let source_cluster = view.cluster.cluster_id.clone().unwrap_or_default();
    let command = Define { name: name.clone(), source_cluster, settings };
    let definition = &command.resolve(&parts.metadata.image())?;
    if adopt {
        let theirs = mirrors_of_source(view).await;
        operations::check_not_circular(definition, parts.metadata.image().cluster_id(), &theirs)?;
    }
    let adoption = (adopt && !is_preview).then(|| context.adoptions.begin(mirror));
    if !is_preview {
        parts.metadata.submit(command).await??;
    }
    let sync = TopicSync { parts, view, mirror, definition, adopt, is_preview };
    let TopicsSynced { mut findings, replicas, .. } =
        Box::pin(sync.run()).await.unwrap_or_else(|problem| TopicsSynced {
            findings: problem.into(),
            ..TopicsSynced::default()
        });
    if adopt {
        findings.notes.extend(Box::pin(adopt_entries(&sync)).await?);
    }
    drop(adoption);
    let selected = sync.selected()?;
    let bounds = topics::bounds(view, &selected).await;
    let image = parts.metadata.image();
    let replicas = |name: &str| {
        image
            .topic(name)
            .map(|own| own.replication_factor())
            .or_else(|| replicas.get(name).copied())
    };
    findings.notes.extend(fewer_replicas(&selected, replicas));
    let planned = selected.iter().map(|topic| {
        let each = topic
            .partitions
            .iter()
            .map(|one| bounds.get(&(topic.name.clone(), one.index))?.as_ref().ok());
        let records = each.map(|found| found.map(|(start, end)| end - start)).sum();
        PlannedTopic {
            name: topic.name.clone(),
            partitions: topic.partitions.len(),
            records,
            bytes: None,
            replicas: replicas(&topic.name),
        }
    });
    let mut plan = Box::new(Plan {
        definition: definition.clone(),
        topics: planned.collect(),
        groups: None,
        acls: None,
        quotas: None,
        missing_users: None,
        findings,
    });
    Box::pin(survey::complete(&sync, &mut plan)).await;
    if is_preview {
        let link = Box::pin(survey_link::check(context, &sync, &plan.topics, &bounds)).await;
        plan.findings.extend(link);
    }
    Ok(Response::Plan(plan))
}

fn fewer_replicas(
    topics: &[&TopicView],
    replicas: impl Fn(&str) -> Option<usize>,
) -> Option<String> {
    let names = name_some(topics.iter().filter_map(|topic| {
        let (here, there) = (replicas(&topic.name)?, topic.partitions.first()?.replicas.len());
        (here < there).then(|| format!("{} ({here} instead of {there})", topic.name))
    }));
    (!names.is_empty()).then(|| format!("fewer replicas than on the source: {names}; --replication-factor sets those of new topics"))
}

/// The survey reports entries that cannot be read.
async fn adopt_entries(sync: &TopicSync<'_>) -> Result<Option<String>, ErrorCode> {
    let (source, unread) = (&sync.view.client, &mut Findings::default());
    let acls = security::read_acls(sync.parts, source, unread).await;
    let quotas = security::read_quotas(source, unread).await;
    let command = AdoptEntries {
        mirror: sync.mirror.to_owned(),
        acls: acls.filter(|_| sync.definition.copies_acls).map(|all| all.into_iter().collect()),
        quotas: quotas.filter(|_| sync.definition.copies_quotas).unwrap_or_default(),
        validation: Validation::from_validate_only(sync.is_preview),
    };
    sync.parts.metadata.submit(command).await
}

async fn mirrors_of_source(view: &SourceView) -> Vec<MirrorStatus> {
    let query = calls::encode(&Request::Status { mirror: None, is_fresh: false });
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(TAG, query);
    let response = view.client.send_any(|_| request.clone()).await.ok();
    let field = response.and_then(|mut response| response.unknown_tagged_fields.remove(&TAG));
    match serde_json::from_slice(&field.unwrap_or_default()) {
        Ok(Response::Status(mirrors)) => mirrors,
        // Kafka ignores the field.
        _ => Vec::new(),
    }
}

async fn change(context: &Context, mut command: Operate) -> Result<Response, Refusal> {
    let metadata = &context.parts.metadata;
    let preview =
        metadata.submit(Operate { validation: Validation::Only, ..command.clone() }).await??;
    match command.operation {
        Operation::Promote { fence } => {
            Box::pin(prepare_promotion(context, &command, &preview, fence)).await?
        }
        Operation::Resume { skip_deleted: true } => {
            let view = context.view(&command.mirror, TopicScope::Mirrored).await?;
            let image = metadata.image();
            let all = operations::select(&image, &command.mirror, &command.topics)?;
            let found =
                Vec::from_iter(all.iter().filter_map(|(topic, own)| {
                    topics::find(&view, &topic.name, own.source_id).ok()
                }));
            for (partition, bounds) in topics::bounds(&view, &found).await {
                command.source_starts.insert(partition, Offset(bounds?.0));
            }
        }
        _ => {}
    }
    let fences = command.operation == Operation::Promote { fence: true }
        && command.validation == Validation::AndApply;
    let mirror = command.mirror.clone();
    let changes = metadata.submit(command).await??;
    // The others are fenced during their promotion.
    let promoted = changes.iter().filter(|change| fences && change.to == Some(Phase::Promoted));
    let promoted = Vec::from_iter(promoted.map(|change| change.topic.clone()));
    if !promoted.is_empty() {
        security::set_fence(&context.client(&mirror).await?, &promoted, true).await?;
    }
    Ok(Response::Changed(changes))
}

/// A promotion of the whole mirror must not leave out a topic that is new, or that cannot be copied.
async fn prepare_promotion(
    context: &Context,
    command: &Operate,
    changes: &[TopicChange],
    fence: bool,
) -> Result<(), Refusal> {
    let (parts, mirror, image) =
        (&context.parts, command.mirror.as_str(), context.parts.metadata.image());
    let definition = operations::definition(&image, mirror)?;
    let is_new = changes.is_empty() || changes.iter().any(|change| change.from == Phase::Mirroring);
    if !is_new && !fence {
        return Ok(());
    }
    let view = &context.view(mirror, TopicScope::All).await.map_err(
        |Problem { cause, fix, .. }| {
            Problem::new(
                cause,
                format!("{fix}; if the source is lost, use `ottla mirror failover`"),
            )
        },
    )?;
    if command.topics.is_empty() && definition.state == MirrorState::Active {
        let is_preview = command.validation == Validation::Only;
        let TopicsSynced { findings, .. } =
            TopicSync { parts, view, mirror, definition, adopt: false, is_preview }.run().await?;
        findings.problems.into_iter().next().map_or(Ok(()), Err)?;
    }
    if fence && context.sources.uses_iam(mirror).await {
        return Err(Problem::new(
            "MSK ignores ACLs for clients that log in with IAM, so --fence would not stop them",
            "deny kafka-cluster:WriteData in their IAM policies, and promote without --fence",
        )
        .into());
    }
    if fence {
        let image = parts.metadata.image();
        let topics = operations::select(&image, mirror, &command.topics)?;
        let names = Vec::from_iter(topics.iter().map(|(topic, _)| topic.name.to_string()));
        security::check_fence(&view.client, &names).await?;
    }
    Ok(())
}
