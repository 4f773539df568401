//! Entries whose bytes come from memory.

use super::*;

const BYTES: &[u8] = &[7; 1_000];

fn append(fixture: &Fixture, position: u64) -> PendingAppend {
    let parts = [IoSlice::new(BYTES)];
    fixture.files[0].write_all_at(&parts, position).unwrap();
    PendingAppend {
        file: fixture.files[0].wal_id().unwrap(),
        range: Appended::at(position).extended(&parts).unwrap(),
        cached: vec![BYTES[..61].into(), BYTES[61..].into()],
    }
}

fn is_logged(fixture: &Fixture, append: &PendingAppend) -> bool {
    let own = fixture.wal.own_appends(std::iter::once((0, append)));
    fixture.wal.commit(&own).unwrap().durable == [0]
}

#[test]
fn a_cached_append_is_not_read_from_its_segment() {
    let fixture = Fixture::started(u64::MAX);
    let cached = append(&fixture, 0);
    // Behind the WAL's back, so that a read would find other bytes.
    fixture.disk.open(&path(0), OpenMode::ReadWrite).unwrap().set_len(0).unwrap();
    let mut evicted = cached.clone();
    evicted.cached.clear();
    assert!(!is_logged(&fixture, &evicted));
    assert!(is_logged(&fixture, &cached));
    fixture.disk.crash();
    replay(&fixture.disk, Path::new(DIR)).unwrap();
    assert_eq!(contents(&fixture.disk, 0), BYTES);
}

#[test]
fn a_change_between_the_start_of_a_flush_and_its_commit_prevents_the_entry() {
    let changes: [fn(&dyn File) -> io::Result<()>; 2] =
        [|file| file.set_len(0), |file| file.write_all_at(&[IoSlice::new(&[9])], 500)];
    for change in changes {
        let fixture = Fixture::started(u64::MAX);
        let outdated = append(&fixture, 0);
        let other_handle = fixture.fs.open(&path(0), OpenMode::ReadWrite).unwrap();
        change(&*other_handle).unwrap();
        assert!(!is_logged(&fixture, &outdated));
        let end = other_handle.len().unwrap();
        let next = append(&fixture, end);
        append(&fixture, next.range.end());
        assert!(is_logged(&fixture, &next), "a later append is no change");
    }
}

#[test]
fn cached_bytes_that_differ_from_the_append_are_not_logged() {
    let fixture = Fixture::started(u64::MAX);
    let other = PendingAppend { cached: vec![vec![8; BYTES.len()].into()], ..append(&fixture, 0) };
    assert!(!is_logged(&fixture, &other));
}
