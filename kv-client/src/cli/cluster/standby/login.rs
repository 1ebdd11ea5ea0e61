//! Login at the cluster that gets the orders.

use std::path::PathBuf;

use clap::Args;
use kv_client::api::Credentials;

use crate::cli::Exit;
use crate::cli::io::password;

#[derive(Debug, Args)]
pub(super) struct LoginArgs {
    /// User of this cluster with the role root, if its UDP port is for members only and has no key
    #[arg(long, value_name = "NAME", global = true)]
    login: Option<String>,
    /// File whose first line is the password for --login, or `-` for stdin. Without it, the command asks
    #[arg(long, value_name = "FILE", global = true)]
    login_password_file: Option<PathBuf>,
}

impl LoginArgs {
    /// Checks the arguments, and reads the password. Returns `None` without `--login`.
    pub(super) fn read(self) -> Result<Option<Credentials>, Exit> {
        let Some(name) = self.login else {
            return match self.login_password_file {
                Some(_) => Err(Exit::Usage.because("--login-password-file needs --login")),
                None => Ok(None),
            };
        };
        let mistake = "--login takes a name, and its password from --login-password-file or the terminal";
        if name.contains(':') {
            return Err(Exit::Usage.because(mistake));
        }

        let password = password::existing(self.login_password_file.as_deref(), "Password for --login: ")?;
        if password.is_empty() {
            return Err(Exit::Usage.because(mistake));
        }
        check_size(&name, &password)?;
        Ok(Some(Credentials { name, password }))
    }
}

/// Checks that a login fits into a call.
pub(super) fn check_size(name: &str, password: &str) -> Result<(), Exit> {
    let size_max = Credentials::IN_CALL_SIZE_MAX;
    if name.len() + password.len() > size_max {
        return Err(Exit::Usage
            .because(format_args!("name and password must have at most {size_max} bytes together")));
    }
    Ok(())
}
