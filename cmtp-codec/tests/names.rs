//! Every public path of the crate. If one is removed or moved, this file does not compile.

#![expect(unused_imports, reason = "the imports are the test")]
#![expect(deprecated, reason = "deprecated names are also public paths")]

use cmtp_codec::{
    AnsweredKeys, Ask, AskError, Asked, Assembler, Auth, BecameWrite, Body, BusAnswer, BusRequest,
    Chain, Core, DecodeError, DecodeErrorKind, Deviation, DidError, Digest, EffectFields, Element,
    End, Entry, Envelope, EnvelopeError, Expected, Fault, Field, Fqmn, FqmnError, FqmnErrorKind,
    Frame, FrameReader, Grade, Invalid, Judgement, KeyId, KeyList, KeysError, KnownStatements,
    Layer, Link, LinkError, ListedKey, LogInclusion, MacKey, Mark, Message, Name, NotCovered, Part,
    Pattern, PatternError, Place, PolicyFiles, PolicyFilesError, PolicyName, PrecomputedKey,
    Private, ProcessError, ProcessVerdict, Proof, PublicKey, Receipt, ReceiptError,
    RecoveryCommitment, RedactedLayer, Replay, Revocation, RevocationError, Root, Salt, Scope,
    Seal, SealedKeys, Signature, SignatureError, SigningKey, Source, Standing, Statement,
    StepTaken, StoredError, SubjectError, SubjectTooLong, Tag, TooManyPatterns, Unverified,
    VARINT_MAX, Verdict, Verified, Verifier, Withheld, WordsError, check_process, check_resolved,
    check_subject, encode_segment, message_status, refusal_fields, subject,
};

mod audit {
    use cmtp_codec::audit::{
        Auditor, Finding, Grades, RootOf, Summary, TileName, TreeHead, Unchecked, UncheckedReason,
        What, read_report, sign_report,
    };
}

mod batch {
    use cmtp_codec::batch::{BatchError, BatchWrite, parse, parse_recorded};
}

mod hash {
    use cmtp_codec::hash::{Digest, Salt, body, fields_root, private_leaf, public_leaf};
}

mod journal {
    use cmtp_codec::journal::{
        ALIGN, Broken, Commit, Damage, Degree, EncryptionKeys, Erasure, Expired, Expiry, HEADER,
        Hidden, MessageReader, PREFIX, Piece, PieceError, PieceKeys, Record, RecordError, Scanned,
        Sealers, body_length, framed, header, is_unwritten, read_links, redacted, scan,
    };
}

mod log {
    use cmtp_codec::log::{
        Checkpoint, CheckpointError, Cosigned, Growth, GrowthError, Levels, LogProof,
        LogProofError, NoteKind, NoteSigner, Policy, PolicyError, PolicyErrorKind, SignatureLine,
        SignedCheckpoint, Tile, VerifierKey, VerifierKeyError, bundle, log_origin,
        parse_log_origin, read_bundle, tile_at, tile_path,
    };
}

mod merkle {
    use cmtp_codec::merkle::{Tree, leaf, verify_path};
}

mod object {
    use cmtp_codec::object::{Object, object};
}

mod session {
    use cmtp_codec::session::{
        Answer, Ask, Call, Confirm, Consent, GrantName, Granted, Hello, Issued, Message,
        MessageError, NotAGrant, Parties, Random, Renew, ScopeError, ScopeTexts, SessionTarget,
        Transcript, cookie_field, cookie_of, granted_field, granted_of, signature_field,
        signature_of,
    };
}

mod varint {
    use cmtp_codec::varint::{MAX, Read, read};
}
