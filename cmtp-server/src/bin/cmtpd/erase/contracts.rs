//! What contracts keep of a person, which only they can remove.

use std::path::Path;

use cmtp_codec::{Fqmn, PublicKey};
use cmtp_server::{JOURNAL, is_in_use};
use serde_json::json;

use crate::erase::PATIENCE;
use crate::operator::Operator;
use crate::root::Root;
use crate::terminal::note;

/// [CON-16] Asks each contract to forget a person, and says of each what came of it.
pub(super) async fn forget(data: &Path, root: &Root, persona: PublicKey) -> anyhow::Result<()> {
    if !is_in_use(&data.join(JOURNAL))? {
        note("contracts keep their rows: they are asked only while the node runs");
        return Ok(());
    }
    let operator = Operator::root(data, root, usize::MAX).await?;
    let args = json!([{ "address": persona.to_string() }]);
    let mut page = Some("0xA:code:list".to_owned());
    while let Some(list) = page {
        let names = operator.call(Fqmn::parse(&list)?, PATIENCE).await?;
        let names: Vec<String> = serde_json::from_slice(&names)?;
        for name in &names {
            let forget = Fqmn::parse(&format!("0xAW:code:forget:{name}:{args}"))?;
            match operator.call(forget, PATIENCE).await {
                Ok(_) => note(format_args!("the contract {name} was asked to forget, and agreed")),
                Err(why) => {
                    note(format_args!("the contract {name} keeps its rows: {:?}", why.to_string()))
                }
            }
        }
        page = names.last().map(|last| format!("0xA:code:list:{last}"));
    }
    operator.close().await;
    Ok(())
}
