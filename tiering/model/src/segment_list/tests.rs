//! Tests segment lists against a plain vector of all segments, and against arbitrary bytes.

use proptest::prelude::*;

use super::*;

/// A segment of `from..to`, with its first offset as its id.
pub(crate) fn segment(from: i64, to: i64, time: i64) -> Segment {
    Segment {
        id: Uuid::from_u128(from as u128),
        dir: "topic-AAAAAAAAAAAAAAAAAAAAAQ/0/".into(),
        base: Offset(from),
        from: Offset(from),
        to: Offset(to),
        bytes: (to - from) as u64 * 100,
        max_timestamp: Timestamp(time),
        first_epoch: LeaderEpoch((from / 1_000) as i32),
        last_epoch: LeaderEpoch((to / 1_000) as i32),
        indexes: IndexSizes { offsets: 8, times: 12, producers: 10, epochs: 9, aborted: 0 },
        transformed: false,
    }
}

/// Holds pages in place of an object store.
#[derive(Default)]
struct MockPageStore(std::collections::HashMap<Uuid, Bytes>);

impl MockPageStore {
    fn resolve(
        &self,
        location: SegmentLocation<'_>,
        find: impl Fn(&Page) -> Option<&Segment>,
    ) -> Option<Segment> {
        match location {
            SegmentLocation::Inline(segment) => Some(segment.clone()),
            SegmentLocation::Page(page) => find(&Page::decode(&self.0[&page.id]).unwrap()).cloned(),
        }
    }
}

#[test]
fn a_long_list_stays_short_and_finds_everything() {
    const COUNT: i64 = 3 * SEGMENTS_PER_PAGE as i64 + 17;
    let (mut list, mut pages) = (SegmentList::default(), MockPageStore::default());
    for number in 0..COUNT {
        let page = Uuid::from_u128(1 << 100 | number as u128);
        if let Some(full) = list.push(segment(number * 10, number * 10 + 10, number), page).unwrap()
        {
            pages.0.insert(page, full.encode());
        }
    }
    assert_eq!((list.pages.len(), list.newest.len()), (3, 17));
    assert_eq!(SegmentList::decode(&list.encode()), Ok(list.clone()));
    assert!(list.encode().len() < 1_200, "{} bytes", list.encode().len());
    assert!(
        pages.0.values().all(|page| page.len() < SEGMENTS_PER_PAGE * 50),
        "about 50 bytes per segment"
    );
    for offset in [0, 9, 10, 10_239, 10_240, COUNT * 10 - 1] {
        let found = list.find(Offset(offset)).expect("it is there");
        let found = pages.resolve(found, |page| page.find(Offset(offset))).expect("a segment");
        assert!(found.from.get() <= offset && offset < found.to.get(), "{offset}: {found:?}");
        let time = Timestamp(offset / 10);
        let by_time = list.find_time(time, Offset::ZERO).expect("it is there");
        let by_time = pages.resolve(by_time, |page| page.find_time(time, Offset::ZERO));
        assert_eq!(by_time, Some(found));
    }
    assert_eq!(list.find(Offset(COUNT * 10)), None);
    assert_eq!(list.find_time(Timestamp(COUNT), Offset::ZERO), None);
    // Truncate in the middle of the second page: the first is dropped, and the second is unchanged.
    let removed = list.truncate_start(Offset(15_000));
    assert_eq!(removed.iter().map(|page| page.from).collect::<Vec<_>>(), [Offset::ZERO]);
    let first = list.find(Offset::ZERO).expect("a remaining segment");
    let first = pages.resolve(first, |page| page.find(list.start)).expect("a segment");
    assert_eq!(first.from, Offset(15_000));
}

#[test]
fn a_segment_cannot_overlap() {
    let mut list = SegmentList::default();
    list.push(segment(0, 10, 0), Uuid::nil()).unwrap();
    assert!(list.push(segment(9, 20, 0), Uuid::nil()).is_err());
    assert!(list.push(segment(20, 20, 0), Uuid::nil()).is_err());
    assert_eq!(list.push(segment(12, 20, 0), Uuid::nil()), Ok(None), "a gap is not an error");
    assert_eq!(
        list.find(Offset(11))
            .map(|location| matches!(location, SegmentLocation::Inline(s) if s.from == Offset(12))),
        Some(true)
    );
}

#[test]
fn an_epoch_ends_where_it_is_seen_last() {
    let mut list = SegmentList::default();
    for from in [0, 600, 1_200, 2_400] {
        list.push(segment(from, from + 600, 0), Uuid::nil()).unwrap();
    }
    let last = |epoch| match list.find_epoch(LeaderEpoch(epoch)) {
        Some(SegmentLocation::Inline(segment)) => Some(segment.from.get()),
        _ => None,
    };
    assert_eq!(
        [last(-1), last(0), last(1), last(2), last(9)],
        [None, Some(600), Some(1_200), Some(2_400), Some(2_400)]
    );
}

prop_compose! {
    fn any_segments()(steps in prop::collection::vec(any::<(u16, u16, u8, u128, [u32; 5], i64, bool, bool)>(), 0..20)) -> Vec<Segment> {
        let mut end = 0;
        steps.into_iter().map(|(gap, length, before, id, sizes, time, transformed, foreign)| {
            let from = end + i64::from(gap);
            end = from + i64::from(length) + 1;
            let [offsets, times, producers, epochs, aborted] = sizes;
            Segment {
                id: Uuid::from_u128(id),
                dir: if foreign { "other-AAAAAAAAAAAAAAAAAAAAAQ/3/".into() } else { "own/".into() },
                base: Offset((from - i64::from(before)).max(0)),
                from: Offset(from),
                to: Offset(end),
                bytes: id as u64,
                max_timestamp: Timestamp(time),
                first_epoch: LeaderEpoch(time as i32),
                last_epoch: LeaderEpoch(offsets as i32),
                indexes: IndexSizes { offsets, times, producers, epochs, aborted },
                transformed,
            }
        }).collect()
    }
}

/// Wraps arbitrary fields in a valid header and checksum.
fn framed(kind: Kind, fields: &[u8]) -> Bytes {
    let mut out = Writer::new(kind, VERSION);
    fields.iter().for_each(|byte| out.byte(*byte));
    out.finish()
}

proptest! {
    #[test]
    fn lists_and_pages_round_trip(segments in any_segments(), start in 0i64..1_000) {
        let page = Page { segments };
        prop_assert_eq!(Page::decode(&page.encode()), Ok(page.clone()));
        let mut list = SegmentList { start: Offset(start), ..SegmentList::default() };
        list.pages.extend(page.reference(Uuid::from_u128(7)));
        prop_assert_eq!(SegmentList::decode(&list.encode()), Ok(list));
        let list = SegmentList { start: Offset(start), pages: vec![], newest: page.segments };
        prop_assert_eq!(SegmentList::decode(&list.encode()), Ok(list));
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let _ = (SegmentList::decode(&bytes), Page::decode(&bytes));
        let (list, page) = (framed(Kind::List, &bytes), framed(Kind::Page, &bytes));
        if let Ok(list) = SegmentList::decode(&list) {
            prop_assert_eq!(SegmentList::decode(&list.encode()), Ok(list));
        }
        let _ = Page::decode(&page);
    }
}
