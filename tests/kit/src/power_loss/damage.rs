//! Damage to an otherwise intact directory: bits that flipped, pages that were lost, files that are
//! gone.

use std::{fmt, io, thread};

use super::{
    image::Image,
    pages::{PAGE, Pages},
    sweep::{self, Opened, Subject},
    trace::{Kind, Record},
};
use tenure_dice::Dice;

/// A damaged directory.
#[derive(Clone, Debug)]
pub struct Damaged {
    /// A description of the damage.
    pub what: String,
    /// The directory's contents, including the damage.
    pub image: Image,
    /// The damage is in the last write, so it looks like a write torn by a power cut.
    pub at_tail: bool,
}

/// Counts of the outcomes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Damaged directories that were opened.
    pub images: usize,
    /// Refused, with no file changed.
    pub refused: usize,
    /// Opened with all data: the damage hit unused bytes.
    pub harmless: usize,
    /// Opened with all data, after the damaged part was rebuilt from the rest.
    pub repaired: usize,
    /// Opened without the last write, whose damage looks like a torn write.
    pub taken_for_a_cut: usize,
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            images,
            refused,
            harmless,
            repaired,
            taken_for_a_cut,
        } = self;
        write!(
            f,
            "{images} damaged directories: {refused} refused unchanged, {harmless} harmless, {repaired} rebuilt, "
        )?;
        write!(
            f,
            "{taken_for_a_cut} at the tail and treated as a torn write"
        )
    }
}

/// Opens every damaged directory. Returns the counts and some of the failures. `intact` is the
/// state of the undamaged directory.
///
/// # Errors
/// When a directory cannot be written.
pub fn try_all<S: Subject>(
    subject: &S,
    intact: &S::State,
    damaged: &[Damaged],
) -> io::Result<(Counts, Vec<String>)>
where
    S::State: PartialEq + Sync,
{
    let share = damaged.len().div_ceil(subject.at_once()).max(1);
    let outcomes: io::Result<Vec<_>> = thread::scope(|scope| {
        let workers: Vec<_> = damaged
            .chunks(share)
            .map(|part| scope.spawn(|| try_some(subject, intact, part)))
            .collect();
        workers
            .into_iter()
            .map(|worker| worker.join().expect("a panic of the subject is caught"))
            .collect()
    });
    let mut total = (Counts::default(), Vec::new());
    for (counts, wrong) in outcomes? {
        total.0.images += counts.images;
        total.0.refused += counts.refused;
        total.0.harmless += counts.harmless;
        total.0.repaired += counts.repaired;
        total.0.taken_for_a_cut += counts.taken_for_a_cut;
        total.1.extend(wrong);
        total.1.truncate(5);
    }
    Ok(total)
}

fn try_some<S: Subject>(
    subject: &S,
    intact: &S::State,
    damaged: &[Damaged],
) -> io::Result<(Counts, Vec<String>)>
where
    S::State: PartialEq,
{
    let (mut counts, mut wrong) = (
        Counts {
            images: damaged.len(),
            ..Counts::default()
        },
        Vec::new(),
    );
    for Damaged {
        what,
        image,
        at_tail,
    } in damaged
    {
        let seen = sweep::look_at(subject, image)?;
        match (seen.opened, seen.afterwards) {
            (Opened::Panicked(text), _) => wrong.push(format!("{what}: panicked: {text}")),
            (_, Err(text)) => wrong.push(format!("{what}: {text}")),
            (Opened::Refused(_), Ok(())) => counts.refused += 1,
            (Opened::As(state), Ok(())) if state == *intact => counts.harmless += 1,
            (Opened::As(state), Ok(())) if subject.repaired(intact, &state) => counts.repaired += 1,
            (Opened::As(_), Ok(())) if *at_tail => counts.taken_for_a_cut += 1,
            (Opened::As(_), Ok(())) => wrong.push(format!(
                "{what}: opened, but something is missing or different"
            )),
        }
    }
    Ok((counts, wrong))
}

/// The file that was written last, and where in it that write begins.
fn tail(trace: &[Record]) -> Option<(&[u8], u64)> {
    let last = trace
        .iter()
        .rfind(|record| record.kind == Kind::Write && !record.bytes.is_empty())?;
    Some((&last.path, last.offset))
}

/// `count` copies of `image`, each with one written bit flipped in a file under the prefix
/// `within`.
#[must_use]
pub fn flips(image: &Image, trace: &[Record], within: &str, count: usize) -> Vec<Damaged> {
    let mut dice = Dice::new(count as u64);
    let mut places = Vec::new();
    for (path, pages) in image.0.iter().filter(|(path, _)| path.starts_with(within)) {
        let runs = pages.iter().flat_map(Pages::runs);
        let written =
            runs.flat_map(|(start, run)| (start..).zip(run).filter(|(_, byte)| *byte != 0));
        places.extend(written.map(|(offset, _)| (path, offset)));
    }
    let mut damaged = Vec::new();
    while damaged.len() < count && !places.is_empty() {
        let (path, offset) = places.swap_remove(dice.up_to(places.len() - 1));
        let bit = dice.below(8);
        let mut image = image.clone();
        if let Some(Some(pages)) = image.0.get_mut(path) {
            let byte = pages.read(offset..offset + 1)[0] ^ (1 << bit);
            pages.write(offset, &[byte]);
            *pages = pages.plain();
        }
        let at_tail = tail(trace).is_some_and(|(file, start)| {
            path.as_os_str().as_encoded_bytes() == file && offset >= start
        });
        let what = format!("bit {bit} of byte {offset} of {} flipped", path.display());
        damaged.push(Damaged {
            what,
            image,
            at_tail,
        });
    }
    damaged
}

/// Copies of `image` that each lack a part of one file under the prefix `within`. The parts are
/// each written page, the second half, and the whole file.
#[must_use]
pub fn losses(image: &Image, trace: &[Record], within: &str) -> Vec<Damaged> {
    let mut damaged = Vec::new();
    for (path, pages) in &image.0 {
        let Some(pages) = pages.as_ref().filter(|_| path.starts_with(within)) else {
            continue;
        };
        let shown = path.display();
        // In the newest file, damage looks like a torn write unless later data survive.
        let last = tail(trace).filter(|(file, _)| path.as_os_str().as_encoded_bytes() == *file);
        let mut lose = |what: String, at_tail: bool, change: &dyn Fn(&mut Pages)| {
            let mut image = image.clone();
            if let Some(Some(pages)) = image.0.get_mut(path) {
                change(pages);
                *pages = pages.plain();
            }
            damaged.push(Damaged {
                what,
                image,
                at_tail,
            });
        };
        for (start, run) in pages.runs() {
            for page in
                (start..start + run.len() as u64).step_by(usize::try_from(PAGE).expect("small"))
            {
                let length = PAGE.min(pages.length() - page);
                let at_tail = last.is_some_and(|(_, start)| page + PAGE > start);
                lose(
                    format!("page at {page} of {shown} zeroed"),
                    at_tail,
                    &|pages| pages.write_zeros(page, length),
                );
            }
        }
        let half = pages.length() / 2;
        lose(
            format!("{shown} cut to {half} bytes"),
            last.is_some(),
            &|pages| pages.set_length(half),
        );
        lose(format!("{shown} emptied"), false, &|pages| {
            pages.set_length(0)
        });
        let mut image = image.clone();
        image.0.remove(path);
        damaged.push(Damaged {
            what: format!("{shown} removed"),
            image,
            at_tail: last.is_some(),
        });
    }
    damaged
}
