//! The resources that a policy names without the targets below them.

use serde_json::Value;

/// Returns the targets that the conditions in a policy's JSON form compare its resource with, other than by `in`.
pub(crate) fn exact_resources(policy: &Value) -> Vec<String> {
    let mut found = Vec::new();
    visit(&policy["conditions"], &mut found);
    found
}

fn visit(expression: &Value, found: &mut Vec<String>) {
    for operator in ["==", "!=", "contains"] {
        let sides = &expression[operator];
        if ["left", "right"].iter().any(|side| sides[*side]["Var"] == "resource") {
            collect_ids(sides, found);
        }
    }
    children(expression).for_each(|child| visit(child, found));
}

fn collect_ids(value: &Value, found: &mut Vec<String>) {
    found.extend(value["id"].as_str().map(str::to_owned));
    children(value).for_each(|child| collect_ids(child, found));
}

fn children(value: &Value) -> impl Iterator<Item = &Value> {
    let members = value.as_object().into_iter().flat_map(|object| object.values());
    members.chain(value.as_array().into_iter().flatten())
}
