//! Where nodes and commands are really run: odd files, wrong clocks, full disks, readers that go away, services that misbehave.

mod callers;
mod calls;
mod copies;
mod environment;
mod http_services;
mod life;
mod texts;
