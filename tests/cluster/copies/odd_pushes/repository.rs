//! The oracle: a repository in Tenure, and a plain one that has got the same pushes.

use std::path::Path;
use std::process::Output;

use tenure_client::Consistency;
use tenure_client::copies::CopiesStatus;
use tenure_dice::Dice;
use testkit::deployment::storage_nodes::{Deployment, GIT};

use super::draft::Draft;
use super::kinds::{DECIDED_BY_A_RACE, MAY_BE_REFUSED};
use super::wire::{self, Id, Push, Refs, ZERO};
use crate::copies::oracle;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outcome {
    Accepted,
    Refused,
}

pub struct Repository<'a> {
    /// The tip of the default branch.
    pub main: Id,
    /// The number of pushes since the one that created it.
    pub pushes: u64,
    /// The two repositories differ, so further pushes cannot be compared.
    pub has_diverged: bool,
    deployment: &'a Deployment,
    name: String,
    /// What Tenure advertised after the latest push.
    refs: Refs,
    repairs_before: u64,
}

impl<'a> Repository<'a> {
    pub async fn create(deployment: &'a Deployment, number: usize) -> Self {
        let init = "rm -rf plain.git; git init -q --bare --template= -b main plain.git";
        deployment.shell(init, 0).await;
        let mut draft = Draft::new(0, ZERO);
        draft.main = draft.child_of(&[]);
        draft.update("refs/heads/main", ZERO, draft.main);
        let mut new = Self {
            main: draft.main,
            pushes: 0,
            has_diverged: false,
            deployment,
            name: format!("odd-{number}"),
            refs: Refs::new(),
            repairs_before: repairs(&status(deployment).await),
        };
        let first = new
            .push("first", &draft.finish()[0], &mut Dice::new(0))
            .await;
        assert_eq!(first, Ok(Outcome::Accepted), "{}", deployment.story());
        Self { pushes: 0, ..new }
    }

    /// Pushes to both repositories, and compares the results.
    pub async fn push(
        &mut self,
        kind: &str,
        push: &Push,
        route: &mut Dice,
    ) -> Result<Outcome, String> {
        self.pushes += 1;
        self.has_diverged = true;
        // Tenure applies a push as a whole, whether or not the client asks for that.
        let request = push.request(if route.one_in(2) { " atomic" } else { "" });
        let response = self.post(route.up_to(2), &request).await?;
        let said = excerpt(&response);
        println!("{}: {kind}: {said}", self.name);
        let now = self.advertised(route.up_to(2)).await?;
        let before = std::mem::replace(&mut self.refs, now);
        let outcome = match wire::accepted(&response) {
            0 => Outcome::Refused,
            count if count == push.commands.len() => Outcome::Accepted,
            _ => return Err(format!("only a part was accepted: {said}")),
        };

        let plain = self.push_to_plain_git(push, outcome).await;
        let plain_accepts = wire::accepted(&plain) == push.commands.len();
        let plain_refs = self.refs_in(Path::new("plain.git")).await;
        let is_race = DECIDED_BY_A_RACE.contains(&kind);
        let is_exception = is_race || MAY_BE_REFUSED.iter().any(|(name, _)| *name == kind);
        match outcome {
            // The refs differ now, so the repository is cloned and verified next.
            Outcome::Accepted if !plain_accepts && is_race => Ok(()),
            Outcome::Accepted if !plain_accepts => Err(format!(
                "accepted, but plain git refuses: {}",
                excerpt(&plain)
            )),
            Outcome::Refused if plain_accepts && !is_exception => {
                Err(format!("refused, but strict git accepts: {said}"))
            }
            Outcome::Accepted => self.compare("in plain git", &plain_refs),
            Outcome::Refused => self.compare("before the refused push", &before),
        }?;
        // Even of an atomic push, plain git applies the rest if one ref lacks objects.
        self.has_diverged = plain_refs != self.refs;
        Ok(outcome)
    }

    /// Clones from every node, and verifies every copy.
    pub async fn check(&self) -> Result<(), String> {
        let checked = async {
            self.check_clones().await?;
            self.check_copies().await
        };
        let Err(why) = checked.await else {
            return Ok(());
        };
        // Otherwise its damage and its repairs would be blamed on the next repository too.
        self.run(&format!("\"$TENURE\" copies remove {}", self.name))
            .await;
        Err(format!("{}: {why}", self.name))
    }

    async fn check_clones(&self) -> Result<(), String> {
        // The client's git would stumble over an odd replacement, whichever server it came from.
        for at in 0..3 {
            let url = self.url(at);
            self.succeed(&format!("rm -rf clone.git; timeout 60 git --no-replace-objects clone -q --mirror --template= {url} clone.git")).await?;
            let cloned = self.refs_in(Path::new("clone.git")).await;
            self.compare(&format!("in the clone from node {at}"), &cloned)?;
        }
        Ok(())
    }

    async fn check_copies(&self) -> Result<(), String> {
        self.succeed(&format!(
            "\"$TENURE\" --deadline 240s copies verify {} >&2",
            self.name
        ))
        .await?;
        let (_, fresh) = oracle::fresh(self.deployment, GIT, &self.name).await;
        let status = status(self.deployment).await;
        let repairs = repairs(&status) - self.repairs_before;
        let verified = status.verify.map_or(0, |verify| verify.compared);
        if (fresh.len(), verified, repairs) != (3, 3, 0) {
            return Err(format!(
                "{} copies are up to date and {verified} verified, after {repairs} repairs",
                fresh.len()
            ));
        }
        // A gateway may serve another node's copy, so the clones alone could miss one.
        for (at, directory) in fresh {
            let directory = directory.ok_or(format!("node {at} has no copy"))?;
            self.compare(
                &format!("on the disk of node {at}"),
                &self.refs_in(&directory).await,
            )?;
            self.succeed(&format!(
                "git --no-replace-objects --git-dir {directory:?} rev-list --quiet --objects --all"
            ))
            .await?;
        }
        Ok(())
    }

    fn compare(&self, place: &str, other: &Refs) -> Result<(), String> {
        let differing = Vec::from_iter(self.refs.symmetric_difference(other).take(4));
        if differing.is_empty() {
            return Ok(());
        }
        Err(format!("the refs differ from those {place}: {differing:?}"))
    }

    fn url(&self, at: usize) -> String {
        let port = self.deployment.stores[at].port(GIT);
        format!(
            "{}/{}.git",
            self.deployment.application.url(port),
            self.name
        )
    }

    /// A broken connection counts as a refusal, because git itself hangs up on some requests.
    /// Silence does not.
    async fn post(&self, at: usize, request: &[u8]) -> Result<Vec<u8>, String> {
        const TIMED_OUT: i32 = 28;
        std::fs::write(self.deployment.dir().join("request"), request).expect("written");
        let script = format!(
            "curl -s -m 60 {} -H 'content-type: application/x-git-receive-pack-request' --data-binary @request {}/git-receive-pack",
            self.deployment.application.curl_options(),
            self.url(at)
        );
        let output = self.run(&script).await;
        if output.status.code() == Some(TIMED_OUT) {
            return Err("the push hangs".to_owned());
        }
        Ok(output.stdout)
    }

    /// Git is strict and atomic if Tenure has refused the push, and has its defaults otherwise.
    async fn push_to_plain_git(&self, push: &Push, in_tenure: Outcome) -> Vec<u8> {
        let is_strict = in_tenure == Outcome::Refused;
        let request = push.request(if is_strict { " atomic" } else { "" });
        std::fs::write(self.deployment.dir().join("request"), request).expect("written");
        // If git obeyed `refs/replace`, one odd push could excuse the refusal of all later ones.
        let options = format!(
            "--no-replace-objects -c receive.fsckObjects={is_strict} -c receive.autogc=false -c core.fsync=none"
        );
        // With a file as its input, git would look beyond the end of the pack, which it never does
        // on a network.
        let script = format!("cat request | git {options} receive-pack --stateless-rpc plain.git");
        self.run(&script).await.stdout
    }

    async fn advertised(&self, at: usize) -> Result<Refs, String> {
        let port = self.deployment.stores[at].port(GIT);
        let path = format!("{}.git/info/refs?service=git-upload-pack", self.name);
        match self
            .deployment
            .application
            .http(port, "GET", &path, b"")
            .await?
        {
            (200, body) => Ok(wire::refs(&body)),
            (code, body) => Err(format!(
                "the refs cannot be read: {code} {}",
                excerpt(&body)
            )),
        }
    }

    async fn refs_in(&self, directory: &Path) -> Refs {
        let script = format!("git upload-pack --advertise-refs {directory:?}");
        wire::refs(&self.run(&script).await.stdout)
    }

    async fn run(&self, script: &str) -> Output {
        let mut shell = self.deployment.program("sh");
        shell.args(["-ec", script]).output().await.expect("a shell")
    }

    async fn succeed(&self, script: &str) -> Result<(), String> {
        let output = self.run(script).await;
        let failure = || {
            format!(
                "`{script}` fails: {}",
                String::from_utf8_lossy(&output.stderr)
            )
        };
        output.status.success().then_some(()).ok_or_else(failure)
    }
}

async fn status(deployment: &Deployment) -> CopiesStatus {
    let copies = deployment.copies(GIT);
    copies
        .status(Consistency::Linearizable)
        .await
        .expect("the server responds")
}

/// The number of repairs that have ended since the cluster started.
fn repairs(status: &CopiesStatus) -> u64 {
    let repair = status.repair.as_ref().expect("the only server leads");
    repair.done + repair.failed
}

fn excerpt(bytes: &[u8]) -> String {
    bytes[..bytes.len().min(300)].escape_ascii().to_string()
}
