//! Tests that damage in the store or in the cache does not reach a reader.

use std::io::IoSlice;

use ottla_storage::fs::OpenMode;

use super::*;

/// Reads a segment of two batches after one of its objects was changed.
async fn read_changed(
    kind: ObjectKind,
    change: impl FnOnce(&mut Vec<u8>, &Segment),
) -> Result<(), RemoteReadError> {
    let mut fixture = Fixture::new(&[]);
    let batches = [fixture.batch(3, 10, None), fixture.batch(3, 10, None)];
    fixture.upload(&batches, &[ABORTED]).await;
    let (remote, segment) = (fixture.remote_log().await, &fixture.list.newest[0]);
    let mut object = fixture.store.peek(&segment.name(kind)).unwrap().to_vec();
    change(&mut object, segment);
    fixture.store.put_small(&segment.name(kind), object.into()).await.unwrap();
    fixture
        .drive(fixture.inner.read(&remote, &plan(Offset::ZERO, 1 << 20), ReadEnd::NONE))
        .await
        .map(drop)
}

#[tokio::test]
async fn a_flipped_bit_outside_the_batch_crc_is_noticed() {
    for (batch, at) in (0..2).flat_map(|batch| (0..17).map(move |at| (batch, at))) {
        let flip = |log: &mut Vec<u8>, _: &Segment| {
            let start = log.len() / 2 * batch;
            log[start + at] ^= 4;
        };
        let read = read_changed(ObjectKind::Log, flip).await;
        assert!(matches!(read, Err(RemoteReadError::Corrupt { .. })), "{batch} {at}: {read:?}");
    }
}

#[tokio::test]
async fn a_flipped_bit_in_the_indexes_is_noticed() {
    // The aborted producer's id, the last byte of the indexes, and the checksums themselves.
    for from_end in [-25, -1, 0, 8] {
        let flip = |object: &mut Vec<u8>, segment: &Segment| {
            object[segment.indexes.total().saturating_add_signed(from_end) as usize] ^= 1;
        };
        let read = read_changed(ObjectKind::Indexes, flip).await;
        assert!(matches!(read, Err(RemoteReadError::Corrupt { .. })), "{from_end}: {read:?}");
    }
}

#[tokio::test]
async fn a_segment_without_checksums_is_read() {
    let strip =
        |object: &mut Vec<u8>, segment: &Segment| object.truncate(segment.indexes.total() as usize);
    read_changed(ObjectKind::Indexes, strip).await.unwrap();
}

#[tokio::test]
async fn a_damaged_block_in_the_cache_is_downloaded_again() {
    let mut fixture = Fixture::new(&[]);
    fixture.fill(1, 100, 400).await;
    let remote = fixture.remote_log().await;
    fixture.read_all(&remote, 1 << 20).await;
    let Segment { id, bytes, .. } = fixture.list.newest[0];
    let path = PathBuf::from(format!("/cache/{}-0-{bytes}", id.simple()));
    for position in [15, 70_000, bytes - 1] {
        let file = fixture.files.open(&path, OpenMode::ReadWrite).unwrap();
        file.write_all_at(&[IoSlice::new(&[0xee])], position).unwrap();
        assert!(fixture.read_all(&remote, 30_000).await.0 == fixture.log, "{position}");
    }
}

#[tokio::test]
async fn verified_batches_are_not_kept_in_memory() {
    let mut fixture = Fixture::new(&[]);
    fixture.fill(1, 100, 400).await;
    let remote = fixture.remote_log().await;
    let read = fixture
        .drive(fixture.inner.read(&remote, &plan(Offset::ZERO, 1 << 20), ReadEnd::NONE))
        .await
        .unwrap();
    assert!(!read.is_empty() && fixture.log.starts_with(&read.to_bytes().unwrap()));
    assert!(read.slices.iter().all(|slice| matches!(slice, LogSlice::File { .. })));
}

#[tokio::test]
async fn a_cache_that_cannot_be_written_is_bypassed_and_reported() {
    let mut fixture = Fixture::new(&[]);
    fixture.fill(1, 100, 400).await;
    let (remote, reader) = (fixture.remote_log().await, RemoteReader(Arc::clone(&fixture.inner)));
    fixture.files.remove_dir_all("/cache".as_ref()).unwrap();
    // Otherwise the directory would be created again.
    fixture.files.open("/cache".as_ref(), OpenMode::CreateNew).unwrap();
    assert!(fixture.read_all(&remote, 1 << 20).await.0 == fixture.log);
    assert!(reader.take_cache_error().is_some());
    fixture.files.remove_file("/cache".as_ref()).unwrap();
    fixture.read_all(&remote, 1 << 20).await;
    assert_eq!(reader.take_cache_error(), None);
}
