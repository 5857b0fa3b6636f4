//! The exit code and the color of an audit's verdict.

use cmtp_client::audit::AuditVerdict;
use cmtp_client::{Paint, Style};

use crate::exit::Exit;

pub(crate) const fn exit(verdict: AuditVerdict) -> Exit {
    match verdict {
        AuditVerdict::Sound => Exit::Success,
        AuditVerdict::Consistent => Exit::NotAuthentic,
        AuditVerdict::Empty => Exit::Usage,
        AuditVerdict::Invalid => Exit::Invalid,
    }
}

pub(crate) fn painted(verdict: AuditVerdict, style: Style) -> String {
    let paint = match verdict {
        AuditVerdict::Sound => Paint::Green,
        AuditVerdict::Consistent | AuditVerdict::Empty => Paint::Yellow,
        AuditVerdict::Invalid => Paint::Red,
    };
    style.paint(paint, verdict.name())
}
