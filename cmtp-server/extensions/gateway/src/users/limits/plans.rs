//! The values of a user's limits, and the choice among the plans of an API.

use std::collections::BTreeSet;
use std::num::{NonZeroU32, NonZeroU64};

use cmtp_codec::http::DoorUser;
use cmtp_server_core::config::{LimitRule, Period, RequestRate};
use cmtp_server_store::share::bucket::Rate;
use cmtp_spec::SECOND;

use crate::users::limits::Party;

/// The limits that a shared door applies to each user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UserLimits {
    /// Requests a second. A burst may have twice as many. Default: 50.
    pub rate: NonZeroU32,
    /// Requests in flight. As many event streams and WebSockets may be open. Default: 64.
    pub in_flight: NonZeroU32,
    /// Bytes of requests and responses a day. Default: 10 GiB.
    pub daily_bytes: NonZeroU64,
    /// The period of `rate` in a plan that names one. Requests then never wait for the rate.
    pub(super) period: Option<Period>,
}

impl UserLimits {
    /// Returns the default limits, with those that are given in their place.
    pub fn with(
        rate: Option<NonZeroU32>,
        in_flight: Option<NonZeroU32>,
        daily_bytes: Option<NonZeroU64>,
    ) -> Self {
        Self::default().replaced(rate.map(RequestRate::from), in_flight, daily_bytes)
    }

    /// [DOR-46] Returns the defaults for an API that checks its own credentials. An address may be a whole company,
    /// so they only protect the node. The daily bytes stay, because they protect its disk. Requests and streams
    /// together fit the half of `door-streams` that one address can have.
    pub fn for_addresses() -> Self {
        let rate = NonZeroU32::new(2000).map(RequestRate::from);
        Self::default().replaced(rate, NonZeroU32::new(1024), None)
    }

    pub fn replaced(
        self,
        rate: Option<RequestRate>,
        in_flight: Option<NonZeroU32>,
        daily_bytes: Option<NonZeroU64>,
    ) -> Self {
        let RequestRate { count, period } = rate.unwrap_or(self.whole_rate());
        Self {
            rate: count,
            period,
            in_flight: in_flight.unwrap_or(self.in_flight),
            daily_bytes: daily_bytes.unwrap_or(self.daily_bytes),
        }
    }

    pub(super) const fn whole_rate(self) -> RequestRate {
        RequestRate { count: self.rate, period: self.period }
    }

    pub(super) fn request_rate(self) -> Rate {
        let Some(period) = self.period else { return request_rate(self.rate) };
        let tokens = u64::from(self.rate.get());
        Rate { burst: tokens, tokens, period: period.seconds * SECOND }
    }

    pub(super) fn byte_rate(self) -> Rate {
        let tokens = self.daily_bytes.get();
        Rate { burst: tokens, tokens, period: 86_400 * SECOND }
    }
}

impl Default for UserLimits {
    fn default() -> Self {
        let count = |count| NonZeroU32::new(count).unwrap_or(NonZeroU32::MIN);
        let daily_bytes = NonZeroU64::new(10 << 30).unwrap_or(NonZeroU64::MIN);
        Self { rate: count(50), in_flight: count(64), daily_bytes, period: None }
    }
}

/// The limits of all users of one API.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plans {
    pub default: UserLimits,
    pub rules: Vec<LimitRule>,
}

impl Plans {
    /// [DOR-42] The first rule that matches MUST apply.
    pub(super) fn limits_of(&self, party: &Party, groups: &BTreeSet<String>) -> UserLimits {
        let user = match party {
            Party::User(user) => user.as_str(),
            Party::Anonymous(_) => DoorUser::ANONYMOUS,
        };
        match self.rules.iter().find(|rule| rule.matches(user, groups)) {
            Some(rule) => self.default.replaced(rule.rate, rule.concurrency, rule.daily_bytes),
            None => self.default,
        }
    }
}

/// A burst may have the requests of two seconds.
pub(crate) fn request_rate(rate: NonZeroU32) -> Rate {
    let tokens = u64::from(rate.get());
    Rate { burst: 2 * tokens, tokens, period: SECOND }
}
