//! The peers' servers, and the services behind both them and CMTP.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::keys::Keys;
use crate::measure::{Load, Measure};
use crate::peer::Peer;
use crate::process::{Process, Server};
use crate::{etcd, nats, nginx};

/// Servers that start on first use and last for the whole run.
pub(crate) struct Stage {
    programs: Programs,
    keys: Keys,
    h3: Lazy,
    grpc: Lazy,
    gateway: Lazy,
    etcd: Lazy,
    nginx: Lazy,
    http_service: Lazy,
    nats_service: Lazy,
    nats_server: Lazy,
}

/// Paths of the peers' programs.
pub(crate) struct Programs {
    /// This program.
    pub(crate) bench: PathBuf,
    pub(crate) etcd: PathBuf,
    pub(crate) nginx: PathBuf,
    pub(crate) nats_server: PathBuf,
}

impl Stage {
    /// Creates a stage whose servers store their data in `folder`.
    pub(crate) fn new(programs: Programs, folder: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            programs,
            keys: Keys::make(folder.to_owned())?,
            h3: Lazy::default(),
            grpc: Lazy::default(),
            gateway: Lazy::default(),
            etcd: Lazy::default(),
            nginx: Lazy::default(),
            http_service: Lazy::default(),
            nats_service: Lazy::default(),
            nats_server: Lazy::default(),
        })
    }

    pub(crate) fn measure(&self, peer: Peer, load: Load) -> anyhow::Result<Measure> {
        let server = self.server(peer, load)?;
        let mut generator = self.generator(peer, &server.address);
        Measure::take(&[&server.process], || load.generate(&mut generator))
    }

    pub(crate) fn measure_curl(&self, load: Load) -> anyhow::Result<Measure> {
        let gateway = self.server(Peer::Gateway, load)?;
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail", "--noproxy", "*", "--oauth2-bearer", &self.keys.token()?]);
        curl.arg("--cacert").arg(self.keys.certificate_file());
        curl.arg(format!("https://{}/echo", gateway.address.replace("127.0.0.1", "localhost")));
        Measure::take(&[&gateway.process], || load.repeat(curl.arg("--data-raw")))
    }

    /// Returns the command that generates load on a peer at `address`.
    pub(crate) fn generator(&self, peer: Peer, address: &str) -> Command {
        let mut command = Command::new(&self.programs.bench);
        command.args(["load", &peer.to_string(), address, "--keys"]).arg(self.keys.folder());
        command
    }

    /// Returns the address of the HTTP service.
    pub(crate) fn http_service(&self) -> anyhow::Result<&str> {
        Ok(&self.http_service.get(|| self.serve(&["http"]))?.address)
    }

    /// Returns the URL of the NATS server on which the echo service listens.
    pub(crate) fn nats_service(&self) -> anyhow::Result<&str> {
        let url = &self.nats_server()?.address;
        Ok(&self.nats_service.get(|| self.serve(&["nats", "--nats", url]))?.address)
    }

    fn nats_server(&self) -> anyhow::Result<&Server> {
        self.nats_server.get(|| nats::start(&self.programs.nats_server, self.keys.folder()))
    }

    fn server(&self, peer: Peer, load: Load) -> anyhow::Result<&Server> {
        let folder = self.keys.folder();
        match peer {
            Peer::H3 => self.h3.get(|| self.serve(&["h3"])),
            Peer::Grpc => self.grpc.get(|| self.serve(&["grpc"])),
            Peer::Gateway => {
                self.gateway.get(|| self.serve(&["gateway", "--nats", self.nats_service()?]))
            }
            Peer::EtcdGet | Peer::EtcdPut => self.etcd.get(|| {
                let etcd = etcd::start(&self.programs.etcd, folder)?;
                load.fill(|| self.generator(Peer::EtcdPut, &etcd.address))?;
                Ok(etcd)
            }),
            Peer::Jetstream => self.nats_server(),
            Peer::Http => {
                self.nginx.get(|| nginx::start(&self.programs.nginx, folder, self.http_service()?))
            }
        }
    }

    /// Starts one of this program's servers.
    fn serve(&self, arguments: &[&str]) -> anyhow::Result<Server> {
        let mut command = Command::new(&self.programs.bench);
        command.arg("serve").args(arguments).arg("--keys").arg(self.keys.folder());
        let process = Process::start(&mut command)?;
        Ok(Server { address: process.word(0)?.to_owned(), process })
    }
}

/// A server that may not have started yet.
#[derive(Default)]
struct Lazy(OnceCell<Server>);

impl Lazy {
    fn get(&self, start: impl FnOnce() -> anyhow::Result<Server>) -> anyhow::Result<&Server> {
        if let Some(server) = self.0.get() {
            return Ok(server);
        }
        let server = start()?;
        Ok(self.0.get_or_init(|| server))
    }
}
