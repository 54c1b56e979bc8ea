//! Tests GTID sets against a model, and the tracking of positions.

use std::collections::BTreeSet;

use ilmenite_binlog::{
    DumpRequest, Error, EventBody, EventHeader, EventParser, EventWriter, FilePosition, Gtid, GtidSet,
    MariaPosition, RegisterReplica, ServerUuid, Tag, detach_format_description, relocate_events,
    write_artificial_rotate, write_heartbeat,
};
use proptest::prelude::*;

use crate::round_trip::config;
use crate::support::parse_all;

const A: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
const B: &str = "aaaaaaaa-0000-0000-0000-000000000001";

/// Generates a set, and a model of it.
fn sets() -> impl Strategy<Value = (GtidSet, BTreeSet<Gtid>)> {
    prop::collection::vec((0..2u8, 0..3usize, 1..30u64, 0..6u64), 0..12).prop_map(|ranges| {
        let (mut set, mut model) = (GtidSet::default(), BTreeSet::new());
        for (server, tag, start, len) in ranges {
            let (uuid, tag) = (
                ServerUuid([server; 16]),
                ["", "", "t_1"][tag].parse().unwrap_or(Tag::default()),
            );
            set.insert_range(uuid, tag, start..start + len);
            model.extend((start..start + len).map(|number| Gtid { uuid, tag, number }));
        }
        (set, model)
    })
}

fn set_of<'a>(gtids: impl Iterator<Item = &'a Gtid>) -> GtidSet {
    let mut set = GtidSet::default();
    gtids.for_each(|gtid| set.insert(*gtid));
    set
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn set_operations_agree_with_a_model((a, a_model) in sets(), (b, b_model) in sets()) {
        prop_assert_eq!(a.count(), a_model.len() as u64);
        prop_assert!(b_model.iter().all(|gtid| a.contains(gtid) == a_model.contains(gtid)));
        prop_assert_eq!(a.union(&b), set_of(a_model.union(&b_model)));
        prop_assert_eq!(a.subtract(&b), set_of(a_model.difference(&b_model)));
        prop_assert_eq!(a.is_subset(&b), a_model.is_subset(&b_model));
        prop_assert!(a.is_subset(&a.union(&b)));
    }

    #[test]
    fn sets_survive_text_json_and_dump_requests((set, _) in sets(), offset in any::<u64>()) {
        prop_assert_eq!(&set.to_string().parse::<GtidSet>().unwrap(), &set);
        let json = serde_json::to_string(&set).unwrap();
        prop_assert_eq!(&serde_json::from_str::<GtidSet>(&json).unwrap(), &set);
        let request = DumpRequest { server_id: 7, flags: 1, position: at("b.1", offset), gtids: Some(set) };
        let packet = request.encode().unwrap();
        prop_assert_eq!(DumpRequest::decode(packet[0], &packet[1..]).unwrap(), request);
    }
}

fn at(file: &str, offset: u64) -> FilePosition {
    FilePosition {
        file: file.into(),
        offset,
    }
}

#[test]
fn set_text_is_normalized_as_in_mysql() {
    let text = format!(" {B}:Z:2 : a:1,,\n{}:7:1-3:4-5:9-8,{B}:3, {B}", A.to_uppercase());
    assert_eq!(
        text.parse::<GtidSet>().unwrap().to_string(),
        format!("{A}:1-5:7,\n{B}:3:a:1:z:2")
    );
    assert!(" ".parse::<GtidSet>().unwrap().is_empty());
    for suffix in [":0", ":1-", ":", ":1x", ":9223372036854775807", ":a-b:1", "0:1"] {
        assert!(
            matches!(format!("{A}{suffix}").parse::<GtidSet>(), Err(Error::Syntax(_))),
            "{suffix}"
        );
    }
}

#[test]
fn a_tagged_set_has_the_binary_form_of_mysql() {
    // MySQL 8.4 wrote this set into a PREVIOUS_GTIDS event.
    let binary = "0102000000000001aaaaaaaa00000000000000000000000100010000000000000001000000000000\
        000200000000000000aaaaaaaa0000000000000000000000010a6f7468657201000000000000002c\
        010000000000002d01000000000000";
    let set: GtidSet = format!("{B}:1:other:300").parse().unwrap();
    let mut encoded = Vec::new();
    set.encode(&mut encoded);
    assert_eq!(hex::encode(&encoded), binary);
    assert_eq!(GtidSet::decode(&encoded), Ok(set));
}

#[test]
fn a_mariadb_position_has_one_gtid_for_each_domain() {
    let position: MariaPosition = "1-2-7, 0-1-42,0-3-40".parse().unwrap();
    assert_eq!(position.to_string(), "0-1-42,1-2-7");
    let is_reached = |text: &str| text.parse::<MariaPosition>().unwrap().is_subset(&position);
    assert!(is_reached("") && is_reached("0-9-42") && !is_reached("0-1-43") && !is_reached("2-1-1"));
    assert!("0-1".parse::<MariaPosition>().is_err());
}

#[test]
fn positions_pass_4_gib() {
    let start = (1 << 32) - 40;
    let (mut out, mut moved) = (Vec::new(), Vec::new());
    let mut writer = EventWriter::new(&mut out, 1, 0, start);
    (0..3).for_each(|xid| writer.xid(xid));
    let end = writer.position();
    let mut writer = EventWriter::new(&mut moved, 1, 0, 4);
    (0..3).for_each(|xid| writer.xid(xid));
    relocate_events(&mut moved, start).unwrap();
    assert_eq!(moved, out);

    let mut position = at("b.1", start);
    parse_all(out).iter().for_each(|event| position.advance(event));
    assert_eq!(position, at("b.1", end));
    for (v2, offset, expected) in [
        (false, end + 5, end + 5),
        (false, end, end + 5),
        (true, 5 << 32, 5 << 32),
    ] {
        let mut out = Vec::new();
        write_heartbeat(&mut out, 1, &at("b.1", offset), v2, true);
        position.advance(&parse_all(out)[0]);
        assert_eq!(position.offset, expected);
    }
    let request = DumpRequest {
        server_id: 1,
        flags: 0,
        position,
        gtids: None,
    };
    assert!(matches!(request.encode(), Err(Error::Unsupported(_))));
    assert!(at("b.999999", 9) < at("b.1000000", 4));
}

#[test]
fn events_without_a_position_move_it_only_if_they_are_in_the_file() {
    let (mut position, mut out) = (FilePosition::default(), Vec::new());
    write_artificial_rotate(&mut out, 1, &at("b.7", 900), false);
    position.advance(&EventParser::new(false).parse(out.split_off(0).into()).unwrap());
    EventWriter::new(&mut out, 1, 0, 4).format_description("8.0.36");
    detach_format_description(&mut out).unwrap();
    EventWriter::new(&mut out, 1, 0, 900).xid(1);
    let mut events = parse_all(out);
    assert!(matches!(&events[0].body, EventBody::FormatDescription(format) if format.checksums));
    // MariaDB 11.4 sends such events.
    events[1].header.next_position = 0;
    events.iter().for_each(|event| position.advance(event));
    events[1].header.flags = EventHeader::ARTIFICIAL;
    position.advance(&events[1]);
    assert_eq!(position, at("b.7", 931));
}

#[test]
fn commands_by_position_round_trip() {
    let request = DumpRequest {
        server_id: 2,
        flags: 1,
        position: at("b.1", 4),
        gtids: None,
    };
    let packet = request.encode().unwrap();
    assert_eq!(packet, b"\x12\x04\0\0\0\x01\0\x02\0\0\0b.1");
    assert_eq!(DumpRequest::decode(packet[0], &packet[1..]), Ok(request));
    let register = RegisterReplica {
        server_id: 2,
        host: "h".into(),
        user: "u".into(),
        port: 3306,
    };
    assert_eq!(RegisterReplica::decode(&register.encode()[1..]), Ok(register));
}
