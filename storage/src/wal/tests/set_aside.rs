//! What a replay does with the entries of a segment that is missing or short.

use super::*;

#[test]
fn entries_without_their_segment_are_set_aside_whenever_the_power_fails() {
    let mut fixture = Fixture::started(u64::MAX);
    fixture.append(0..SEGMENTS, 40_000).unwrap();
    (0..3).for_each(|_| fixture.append(0..SEGMENTS, 1000).unwrap());
    fixture.disk.crash();
    fixture.disk.remove_dir_all(path(0).parent().unwrap()).unwrap();
    fixture.disk.open(&path(1), OpenMode::ReadWrite).unwrap().set_len(39_999).unwrap();
    fixture.disk.sync_disk(Path::new(DIR)).unwrap();
    let pending = pending_segments(&fixture.disk, Path::new(DIR)).unwrap();
    assert_eq!(pending, (0..SEGMENTS).map(path).collect());
    for step in 0.. {
        let disk = fixture.disk.fork(step);
        disk.power_off_at(disk.calls() + step);
        let first = replay(&disk, Path::new(DIR));
        disk.crash();
        replay(&disk, Path::new(DIR)).unwrap();
        disk.crash();
        let mut names = disk.list(Path::new(DIR)).unwrap();
        names.retain(|entry| entry.name.ends_with("-stray"));
        assert_eq!(names.len(), 2, "step {step}");
        for (segment, entry) in names.iter().enumerate() {
            let folder = Path::new(DIR).join(&entry.name);
            let file = disk.open(&folder.join(path(0).file_name().unwrap()), OpenMode::Read);
            let kept = file.unwrap().read_bytes_at(0, usize::MAX).unwrap();
            assert!(kept == fixture.durable[segment][40_000..], "step {step}");
            assert!(disk.exists(&folder.join("set-aside-after-replay")).unwrap());
        }
        assert_eq!([0, 1, 2].map(|segment| contents(&disk, segment).len()), [0, 39_999, 43_000]);
        if let Ok(replayed) = first {
            return assert_eq!((replayed.segments, replayed.set_aside.len()), (3, 2));
        }
    }
}
