//! nginx as a reverse proxy.

use std::path::Path;
use std::process::Command;

use crate::process::{Process, Server, free_address};

/// Starts nginx in front of `service`, with one worker per core and no access log.
pub(crate) fn start(program: &Path, folder: &Path, service: &str) -> anyhow::Result<Server> {
    let address = free_address()?;
    let config = format!(
        "daemon off;
        worker_processes auto;
        pid nginx.pid;
        error_log stderr notice;
        events {{ worker_connections 1024; }}
        http {{
            access_log off;
            client_body_temp_path nginx-temp;
            proxy_temp_path nginx-temp;
            fastcgi_temp_path nginx-temp;
            uwsgi_temp_path nginx-temp;
            scgi_temp_path nginx-temp;
            proxy_max_temp_file_size 0;
            keepalive_requests 1000000000;
            upstream service {{ server {service}; keepalive 64; keepalive_requests 1000000000; }}
            server {{
                listen {address} reuseport;
                location / {{ proxy_pass http://service; proxy_http_version 1.1; proxy_set_header Connection \"\"; }}
            }}
        }}"
    );
    std::fs::write(folder.join("nginx.conf"), config)?;
    let mut command = Command::new(program);
    command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(folder);
    Ok(Server { process: Process::start_logging(&mut command, "start worker process ")?, address })
}
