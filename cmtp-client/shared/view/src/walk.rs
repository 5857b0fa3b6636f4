//! A step-by-step view of a message, with the content and the hash inputs of each layer.

use std::fmt::Write;

use cmtp_codec::{Chain, Core, Link, Replay};
use cmtp_spec::Step;

use crate::layers::LayerGrades;
use crate::render::{Branch, NAME_WIDTH, Paint, Style, Tree};
use crate::report::{Exchange, Unproved};
use crate::value;

/// Renders a verified message as one text per step: each layer, the seal and the verdict.
///
/// Message content is escaped, so the result is safe to print on a terminal.
pub fn walk(replay: &Replay, style: Style) -> Vec<String> {
    branches(replay, None, style).iter().map(text).collect()
}

impl Exchange {
    /// Like [`walk`], and names the reason that the exchange is not authentic.
    pub fn walk(&self, style: Style) -> Vec<String> {
        branches(&self.replay, self.unproved, style).iter().map(text).collect()
    }
}

/// Returns a branch for each step.
pub(crate) fn branches(replay: &Replay, cause: Option<Unproved>, style: Style) -> Vec<Branch> {
    let mut tree = Tree::new(style);
    let (message, mut chain) = (&replay.message, Chain::default());
    let grades = LayerGrades::of(replay);
    let mut interims = message.interims.iter().peekable();
    for (number, link) in message.links.iter().enumerate() {
        let before = chain.head();
        tree.link(number, link, replay.heads.get(number), Some(grades));
        // This can't fail, because the message was verified.
        if chain.push(link).is_ok()
            && let Some(core) = chain.core()
        {
            note_core(&mut tree, core, link);
            tree.note("chain", &format!("{before} → {}", chain.head()));
        }
        while let Some((_, seal)) = interims.next_if(|(covered, _)| *covered == chain.length()) {
            tree.seal(seal);
        }
    }
    tree.seal(&message.seal);
    let (key, layers) = (message.seal.key, chain.length());
    tree.note("sealed", &format!("{layers} layers, head {}, by {key}", chain.head()));
    if let Some(receipt) = &message.seal.receipt {
        let path = value::count(receipt.path.len() as u64, "hash", "hashes");
        let (offset, count) = (receipt.offset, receipt.statement.count);
        let root = receipt.statement.root;
        tree.note("R0 path", &format!("{path} from position {offset} of {count} to {root}"));
    }
    if let Some(proof) = &message.seal.proof {
        let lines =
            String::from_utf8_lossy(proof).lines().map(value::printable).collect::<Vec<_>>();
        tree.note("proof", &lines.join(" | "));
    }
    tree.verdict(replay, cause);
    tree.branches
}

/// Adds the hash inputs of a layer, in order.
fn note_core(tree: &mut Tree, core: &Core, link: &Link) {
    let Core { public_count, private_count, fields_root, body, prev, .. } = core;
    let fields = format!("{public_count} public, {private_count} private, root {fields_root}");
    tree.note("hashed: fields", &fields);
    tree.note("hashed: body", &body.to_string());
    tree.note("hashed: prev", &prev.to_string());
    let signature = match link.is_signed() {
        true => format!("by {} over the hash; valid", link.actor()),
        false if link.step() == Step::INPUT && link.layer().is_some() => {
            "input-signature covers the input so far; the seal attests its time and order"
                .to_owned()
        }
        false => tree.paint(Paint::Cyan, "none: the seal attests this layer"),
    };
    tree.note("signature", &signature);
}

fn text(branch: &Branch) -> String {
    let mut text = format!("{}\n", branch.title);
    for (name, value) in &branch.items {
        let _infallible = writeln!(text, "    {name:NAME_WIDTH$} {value}");
    }
    text
}
