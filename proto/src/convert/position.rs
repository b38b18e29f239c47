//! Converts positions. An absent message is an unknown position.

use super::field;
use crate::{ParseError, v1};
use tenure_core::values::limits::ANCESTRY_MAX;
use tenure_core::values::{Ancestor, Position};

pub(super) fn position(name: &str, wire: Option<v1::Position>) -> Result<Position, ParseError> {
    let parsed = wire.map_or(Ok(Position::Unknown), present);
    parsed.map_err(|error| error.within(name))
}

fn present(wire: v1::Position) -> Result<Position, ParseError> {
    if wire.empty {
        return match wire.history.is_empty() && wire.offset == 0 && wire.ancestry.is_empty() {
            true => Ok(Position::Empty),
            false => Err(ParseError::new("empty", "is set, but so is another field")),
        };
    }
    let ancestry: Vec<Ancestor> = field::messages("ancestry", wire.ancestry, ANCESTRY_MAX)?;
    let history = field::history_id("history", &wire.history)?;
    Ok(Position::descended(history, wire.offset, ancestry))
}

impl TryFrom<v1::position::Ancestor> for Ancestor {
    type Error = ParseError;

    fn try_from(wire: v1::position::Ancestor) -> Result<Self, ParseError> {
        Ok(Self {
            history: field::history_id("history", &wire.history)?,
            until: wire.until,
        })
    }
}

pub(super) fn position_to_wire(position: &Position) -> Option<v1::Position> {
    let ancestor = |ancestor: &Ancestor| v1::position::Ancestor {
        history: ancestor.history.to_string(),
        until: ancestor.until,
    };
    match position {
        Position::Unknown => None,
        Position::Empty => Some(v1::Position {
            empty: true,
            ..v1::Position::default()
        }),
        Position::Known {
            history,
            offset,
            ancestry,
        } => Some(v1::Position {
            history: history.as_str().to_owned(),
            offset: *offset,
            ancestry: ancestry.iter().map(ancestor).collect(),
            empty: false,
        }),
    }
}
