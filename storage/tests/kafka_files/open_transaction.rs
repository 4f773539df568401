//! Tests that Ottla can end a transaction that Kafka left open.

use std::path::Path;

use ottla_protocol::model::{LeaderEpoch, Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, ControlType, EndTxnMarker, HEADER};
use ottla_storage::fs::FileSystem;
use ottla_storage::{AppendOrigin, LeaderAppend, LeaderBatch, OpenContext, Shutdown};

use super::{DIR, context, copy, now, open, samples};

#[test]
fn an_open_transaction_holds_readers_back_until_it_is_ended_here() {
    let sample = samples().into_iter().find(|path| path.ends_with("transactions-0")).unwrap();
    for shutdown in [Shutdown::Clean, Shutdown::Unclean] {
        // Restore Kafka's state from before the first marker.
        let fs = copy(&sample);
        for entry in fs.list(Path::new(DIR)).unwrap() {
            let later =
                entry.name.starts_with("00000000000000000003") && !entry.name.ends_with("shot");
            if later || entry.name.starts_with("00000000000000000030") {
                fs.remove_file(&Path::new(DIR).join(&entry.name)).unwrap();
            }
        }
        let mut log = open(&fs, &OpenContext { shutdown, ..context() });
        assert_eq!((log.log_end(), log.last_stable(Offset(3))), (Offset(3), Offset(0)));
        let (id, entry) = log.producers().oldest_open().unwrap();
        assert_eq!((id, entry.txn_first), (ProducerId(5), Some(Offset(0))));
        let marker = EndTxnMarker { kind: ControlType::Abort, coordinator_epoch: 0 };
        let bytes = marker.batch(id, entry.epoch, now().wall).unwrap();
        let header = BatchHeader::parse(&bytes).unwrap();
        let batches = &[LeaderBatch { header, payload: bytes.slice(HEADER..) }];
        let origin = AppendOrigin::Coordinator;
        let append = LeaderAppend { batches, origin, frame_bytes: bytes.len() };
        log.append_as_leader(&append, LeaderEpoch(1), now()).unwrap();
        assert_eq!(log.last_stable(Offset(4)), Offset(4));
        let aborted = log.aborted_transactions(Offset(0), Offset(3)).unwrap();
        assert_eq!(aborted[0].first_offset, Offset(0));
    }
}
