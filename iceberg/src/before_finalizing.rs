//! Keeps a node's files about tables current until the upgrade to 0.5.0 is finalized, and then moves their
//! contents to the metadata.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_coordinator::metadata::TableReport;
use ottla_iceberg_model::names::TableId;

use crate::calls;
use crate::context::Context;
use crate::lifecycle::SEARCH_INTERVAL;
use crate::node_files::NodeFiles;
use crate::parts::IcebergParts;
use crate::survey::Survey;

const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);

/// Ends when the metadata has the files' contents, and they are removed.
pub(crate) async fn keep_files(context: &Context, survey: &Survey) {
    let parts = &context.parts;
    tokio::select! {
        biased;
        () = await_records(context) => {}
        () = context.node_files.keep_saved(parts) => {}
        () = take_baselines(context, survey) => {}
    }
    report_files(context);
    context.reports.await_sent().await;
    NodeFiles::remove(parts).await;
}

fn report_files(context: &Context) {
    let image = context.parts.metadata.image();
    for table in context.tables().iter() {
        let (topic_id, state) = (table.topic_id, image.tables().of_topic(table.topic_id));
        // A file knows nothing of a table that was switched on later.
        let Some(state) = state.filter(|state| state.origin.predates_upgrade) else { continue };
        let epoch = state.origin.epoch;
        for location in context.node_files.known_tables.locations(&table.id) {
            let report = TableReport::Created { topic_id, epoch, location, uuid: None };
            context.reports.push(report);
        }
        if let Some(logs) = context.node_files.baselines.all(&table.id) {
            context.reports.push(TableReport::Starts { topic_id, epoch, logs });
        }
    }
    context.node_files.ends.take().for_each(|end| context.reports.push(TableReport::Ended(end)));
}

/// Takes those of new topics and local replicas. The survey adds the others.
///
/// A topic that gets its mode within [`SEARCH_INTERVAL`] of its creation counts as created with it.
async fn take_baselines(context: &Context, survey: &Survey) {
    let (parts, baselines) = (&context.parts, &context.node_files.baselines);
    let mut previous = parts.metadata.image();
    loop {
        let image = parts.metadata.image();
        let tables = context.tables();
        let directories = tables.iter().map(|table| table.id.directory()).collect();
        for directory in baselines.set_tables(directories, image.end()) {
            survey.forget_if_unobserved(context, &directory);
        }
        for table in tables.iter() {
            let Some(topic) = image.topic_by_id(table.topic_id) else { continue };
            if previous.topic_by_id(topic.id).is_none() {
                let empty = topic
                    .iter()
                    .filter(|(index, _)| image.restore_point(topic.id, *index).is_none());
                baselines.record(&table.id, empty.map(|(index, _)| (index.0, 0..0)));
            } else if let Some(entry) = parts.topics.by_id(topic.id) {
                let marks = entry.partitions().map(|(index, one)| (index, one.watermarks()));
                baselines.record(
                    &table.id,
                    marks.map(|(index, marks)| (index, marks.log_start.0..marks.log_end.0)),
                );
            }
        }
        previous = image;
        parts.sleep(SEARCH_INTERVAL).await;
        parts.metadata.await_change_after(previous.end()).await;
    }
}

async fn await_records(context: &Context) {
    loop {
        let image = context.parts.metadata.image();
        if image.stores_tables() && context.tables().iter().all(|table| table.epoch.is_some()) {
            return;
        }
        context.parts.metadata.await_change_after(image.end()).await;
    }
}

/// Any node may still have gaps for the table. One that misses this call gives them up after its timeout.
pub(crate) async fn announce_drop(parts: &IcebergParts, table: &TableId) {
    let call = calls::DROPPED.request(table.clone());
    let mut nodes: BTreeSet<_> =
        parts.metadata.image().brokers().map(|one| one.registration.id).collect();
    // Dedicated controllers do not register.
    if let Some(group) = parts.metadata.partition().group() {
        nodes.extend(group.membership().voter_ids().map(|voter| voter.node));
    }
    let send = |node| calls::send(parts, node, &call, ANNOUNCE_TIMEOUT);
    join_all(nodes.into_iter().map(send)).await;
}
