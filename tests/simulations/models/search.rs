//! Runs stateright on a model, and keeps the product's answers so that each is computed once.

use parking_lot::Mutex;
use stateright::{Checker, Model};
use std::collections::HashMap;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::sync::Arc;

/// A model whose histories a person can read.
pub trait Readable:
    Model<
        State: Hash + Clone + PartialEq + Debug + Send + Sync,
        Action: Display + Clone + PartialEq + Debug,
    > + Send
    + Sync
    + 'static
{
    /// The same model with only this property.
    fn only(&self, property: &'static str) -> Self;

    /// What a reader must know about the first and the last state of a history.
    fn describe(state: &Self::State) -> String;
}

/// A history that breaks a property.
pub struct History {
    pub steps: usize,
    pub lines: String,
}

/// Visits every state within the model's bounds, and returns their number.
///
/// # Panics
/// If an `always` property fails in some state, or a `sometimes` property holds in none.
pub fn check<M: Readable>(model: M) -> usize {
    let checker = model.checker().spawn_dfs().join();
    for property in checker.model().properties() {
        let is_invariant = property.expectation == stateright::Expectation::Always;
        if is_invariant && checker.discovery(property.name).is_some() {
            let history = shortest(checker.model(), property.name).expect("it was found before");
            panic!("{} fails:\n{}", property.name, history.lines);
        }
    }
    checker.assert_properties();
    checker.unique_state_count()
}

/// The shortest history that breaks a property. None if it holds in every state.
pub fn shortest<M: Readable>(model: &M, property: &'static str) -> Option<History> {
    // With a second property or thread, stateright would go on, and keep a longer history.
    let checker = model.only(property).checker().spawn_bfs().join();
    let path = checker.discovery(property)?.into_vec();
    let (first, last) = (&path.first()?.0, &path.last()?.0);
    let steps = path.iter().filter_map(|(_, step)| step.as_ref());
    let steps = (1..).zip(steps);
    let lines = String::from_iter(steps.map(|(number, step)| format!("{number:4}. {step}\n")));
    let (first, last) = (M::describe(first), M::describe(last));
    Some(History {
        steps: path.len() - 1,
        lines: format!("      At first: {first}\n{lines}      At last: {last}\n"),
    })
}

/// The results of a function. Many states of a model ask the product the same question.
pub struct Memo<K, V>(Mutex<HashMap<K, Arc<[V]>>>);

impl<K: Hash + Eq + Copy, V: PartialEq> Memo<K, V> {
    pub fn new() -> Self {
        Self(Mutex::default())
    }

    /// The distinct results for this question.
    pub fn get(&self, question: K, results: impl FnOnce(&K) -> Vec<V>) -> Arc<[V]> {
        let mut known = self.0.lock();
        let results = known.entry(question).or_insert_with(|| {
            let mut distinct = Vec::new();
            for result in results(&question) {
                if !distinct.contains(&result) {
                    distinct.push(result);
                }
            }
            distinct.into()
        });
        results.clone()
    }
}
