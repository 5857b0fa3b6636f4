//! Every public path of the crate. If one is removed or moved, this file does not compile.

#![expect(unused_imports, reason = "naming them is the test")]
#![expect(deprecated, reason = "former names are public paths, too")]

#[cfg(feature = "audit")]
use cmtp_client::system_tls;
use cmtp_client::{
    Answer, BadAnswer, Beginning, CallError, Change, Channel, ChannelError, Chunk, ChunkVerdict,
    Client, ClientConfig, ConnectError, Connection, ControlError, Delivery, Ending, Event, Events,
    EventsError, Existing, Fqmn, Group, Home, HomeError, Identity, IdentityError, Kept, KeptRow,
    KnownKeys, KnownLogs, KnownLogsError, KnownNode, KnownNodes, KnownNodesError, KnownPeers,
    KnownPeersError, Lines, ListedPeer, LogBroken, LogSeen, Member, NodeUrl, Paint,
    PeerLookupError, PeerRef, PeerRefError, Pending, PendingError, Piece, PrepareError,
    PreparedRequest, PrintableJson, ProcessVerdict, PublicKey, RemovalCause, Request, RestoreError,
    SavedFile, Settings, Standing, State, StateError, Status, StreamTypeError, Streaming, Style,
    TlsError, Token, TokenError, Trust, TrustedBy, Untrusted, Unverified, Update, UrlError,
    Verdict, Watch, Watched, fit, hold_records, json, outside_nonce, page, printable,
    read_stream_type, salvage, tree, untrusted_tree, walk, walk_html, without_password,
    write_whole,
};
#[cfg(feature = "keyring")]
use cmtp_client::{
    CallUrlError, Caller, FromHomeError, Keyring, KeyringError, Passphrase, Persona, PersonaKeys,
    PersonaName, PersonaNameError,
};

#[cfg(feature = "audit")]
mod audit {
    use cmtp_client::audit::{
        Audit, AuditError, AuditOptions, Decisions, Exported, Filter, Journal, Next, RecordKeys,
        Row, accept, export, has_private_keys, keep, open_journal, read_key_list, rows,
    };
}

#[cfg(feature = "bus")]
mod bus {
    use cmtp_client::bus::{
        BusUrl, BusUrlError, OpenedKeys, SealError, SealingKey, connect, connect_with,
        inbox_prefix, seal_keys, without_credentials,
    };
}

#[cfg(feature = "door")]
mod door {
    use cmtp_client::door::{Exchange, Gateway, GatewayConfig, Recent, Scope, guard, http_status};
}

mod entropy {
    use cmtp_client::entropy::{NoEntropy, fill, salt};
}

#[cfg(feature = "load")]
mod load {
    use cmtp_client::load::{Load, LoadError, Report, Running};
}

#[cfg(feature = "manual")]
mod manual {
    use cmtp_client::manual::{Shell, command, completions, page, parse, write_pages};
}

mod policy {
    use cmtp_client::policy::{
        Action, DEFAULT_POLICIES, Decider, Decision, GrantedBy, IS_BUILT_IN, Misspelling, Policies,
        PolicyError, Question, Subject, SubjectTooLarge, UnknownGrant, for_every_caller, is_judged,
        is_policy_file, passed_over, read_policy_folder,
    };
}

#[cfg(feature = "program")]
mod program {
    use cmtp_client::program::{Progress, Shutdown, StopSignal, table};
}

#[cfg(feature = "bus")]
mod service {
    use cmtp_client::service::{
        Call, Counts, DrainError, Refusal, Rejection, Reply, Running, Service, StartError,
    };
}

mod session {
    use cmtp_client::session::{
        Again, GrantName, Login, LoginError, Offer, Offered, ScopeTexts, Session, Sessions,
        SessionsError,
    };
}

mod text {
    use cmtp_client::text::{
        BadDid, BadDuration, BadNumber, BadPath, BadTime, BadVariable, Line, LineFault, LineReader,
        NotText, PathFault, TextError, TextFault, decode, did, duration, format_duration, number,
        path, read, seconds, spellings, time, token, value, variable,
    };
}
