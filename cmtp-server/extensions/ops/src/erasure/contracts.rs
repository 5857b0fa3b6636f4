//! Erasure of a person's rows in contracts, which only the contracts themselves can remove.

use std::path::Path;

use cmtp_codec::{Fqmn, PublicKey};
use cmtp_server_core::config::JOURNAL;
use cmtp_server_store::journal::is_in_use;
use serde_json::json;

use crate::erasure::error::{ExecuteError, RequestError};
use crate::erasure::node::RunningNode;
use crate::erasure::program::{Notice, Program};

/// [CON-16] Asks each contract to forget a person, and reports each result.
pub(super) async fn forget(
    data: &Path,
    program: &dyn Program,
    persona: PublicKey,
) -> Result<(), ExecuteError> {
    if !is_in_use(&data.join(JOURNAL))? {
        program.notify(Notice::ContractsNotAsked);
        return Ok(());
    }
    Ok(ask_each(program, persona).await?)
}

async fn ask_each(program: &dyn Program, persona: PublicKey) -> Result<(), RequestError> {
    let node = RunningNode::connect(program).await?;
    let args = json!([{ "address": persona.to_string() }]);
    let mut page = Some("0xA:code:list".to_owned());
    while let Some(list) = page {
        let names = node.call(Fqmn::parse(&list)?).await?;
        let names: Vec<String> = serde_json::from_slice(&names)?;
        for name in &names {
            let forget = Fqmn::parse(&format!("0xAW:code:forget:{name}:{args}"))?;
            match node.call(forget).await {
                Ok(_) => program.notify(Notice::ContractAccepted(name)),
                Err(error) => program.notify(Notice::ContractDeclined(name, &error)),
            }
        }
        page = names.last().map(|last| format!("0xA:code:list:{last}"));
    }
    node.close().await;
    Ok(())
}
