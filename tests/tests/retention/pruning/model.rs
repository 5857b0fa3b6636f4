//! A pruned journal gives the same state as the running node, after any mix of writes, erasures and expiry.

use std::fs;

use cmtp_tests::random::Random;

use super::{AGES, Scene};

#[tokio::test]
async fn a_rebuilt_index_has_the_same_rows() {
    // [PRU-5]
    let seeds = std::env::var("CMTP_SEEDS").map_or(1, |it| it.parse().unwrap());
    for seed in 1..=seeds {
        let mut random = Random(0x9e37_79b9_7f4a_7c15_u64.wrapping_mul(seed));
        let mut scene = Scene::new(AGES);
        for round in 1..=3 {
            for _ in 0..30 {
                step(&scene, &mut random);
            }
            // After an erasure of the newest event, only a rebuilt index has a row that names the one before.
            scene.says("pub ~orders order");
            scene.add_entries(256);
            scene.prune_at(8 * round).await;
            let live = scene.index();
            fs::remove_file(scene.node.data().join("index")).unwrap();
            scene.node.restart();
            assert_eq!(scene.index(), live, "seed {seed}, round {round}");
            scene.node.restart();
        }
        scene.is_sound_lately();
    }
}

fn step(scene: &Scene, random: &mut Random) {
    let (key, event) = (random.below(4), 1 + random.below(6));
    let group = format!("call ~0xEW:orders:group-{}", key % 2);
    let line = match random.below(12) {
        0..3 => format!("put ~0x001:key-{key} {event}"),
        3 => format!("put ~0x001:key-{key} x --ttl 60"),
        4 => format!("del ~0x001:key-{key}"),
        5 | 6 => "pub ~orders order".to_owned(),
        7 => format!("{group} -H verb:ack -H events:{event}"),
        8 => format!("{group} -H verb:bury -H events:{event}"),
        9 => format!("name register ~name-{key}.mcom 0xS:echo:{event}"),
        _ => return erase(scene, random),
    };
    scene.says(&line);
}

fn erase(scene: &Scene, random: &mut Random) {
    let base = scene.base();
    let indexed = base.stored(0..u64::MAX).flatten().zip(scene.pieces());
    let is_write = |name: &str| ["0xSW", "0xEW"].contains(&name);
    let writes = indexed
        .filter(|(_, it)| it.entry.is_of_message() && it.entry.opcode.name().is_some_and(is_write));
    let writes = Vec::from_iter(writes.filter(|(_, it)| it.hidden.keys.has_content()));
    if let Some((index, _)) = writes.get(random.below(writes.len())) {
        let degree = ["--redact", "--forget"][random.below(2)];
        scene.cmtpd(&format!("erase {degree} {index} --yes"));
    }
}
