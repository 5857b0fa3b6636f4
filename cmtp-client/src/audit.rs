//! Audit of a node's data directory, an archive, or a log served over HTTP:
//! `cmtp-spec/spec/20-audit.md`.
//!
//! This module finds and reads the files, and [`cmtp_codec::audit`] checks them. An audit never
//! modifies its input, and can run while the node does. Start from [`Audit`].

pub use cmtp_client_audit::{
    Audit, AuditError, AuditOptions, AuditReport, AuditVerdict, Caveat, Comparison, Decisions,
    Difference, DifferenceKind, ExecuteError, Executed, Exported, Filter, Journal, LostCall, Next,
    RecordKeys, ReportCheck, Row, ServerResult, SettingChange, TeamChange, UnknownWrite, accept,
    compare, execute, export, has_private_keys, inclusion_proof, keep, keep_loss, open_journal,
    read_key_list, record_links, request_user, rows, search, search_rows,
};
