//! Nodes, writes, and sets of them that are cheap to copy and to hash.

use std::fmt::{self, Debug};
use std::marker::PhantomData;
use std::ops::{BitAnd, BitOr, Index, IndexMut, Sub};

/// A machine with one instance of the service. `A` is the first primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Node {
    A,
    B,
    C,
}

/// A client's write. They are made in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Write {
    X,
    Y,
    Z,
}

/// One value for each node.
pub type PerNode<T> = [T; 3];

impl<T> Index<Node> for PerNode<T> {
    type Output = T;

    fn index(&self, node: Node) -> &T {
        &self[node as usize]
    }
}

impl<T> IndexMut<Node> for PerNode<T> {
    fn index_mut(&mut self, node: Node) -> &mut T {
        &mut self[node as usize]
    }
}

pub trait Element: Copy + Debug {
    const ALL: [Self; 3];

    fn bit(self) -> u8;
}

impl Element for Node {
    const ALL: [Self; 3] = [Self::A, Self::B, Self::C];

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

impl Element for Write {
    const ALL: [Self; 3] = [Self::X, Self::Y, Self::Z];

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Set<T>(u8, PhantomData<T>);

impl<T: Element> Set<T> {
    pub const EMPTY: Self = Self(0, PhantomData);

    pub fn first(count: u8) -> Self {
        Self((1 << count) - 1, PhantomData)
    }

    pub fn of(element: T) -> Self {
        Self(element.bit(), PhantomData)
    }

    pub fn has(self, element: T) -> bool {
        self.0 & element.bit() != 0
    }

    pub fn len(self) -> u8 {
        self.0.count_ones() as u8
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn is_subset(self, other: Self) -> bool {
        (self - other).is_empty()
    }

    pub fn iter(self) -> impl Iterator<Item = T> {
        T::ALL.into_iter().filter(move |element| self.has(*element))
    }

    pub fn filter(self, keeps: impl Fn(T) -> bool) -> Self {
        self.iter().filter(|element| keeps(*element)).collect()
    }

    pub fn subsets(self) -> impl Iterator<Item = Self> {
        let all = (0..=self.0).map(|bits| Self(bits, PhantomData));
        all.filter(move |subset| subset.is_subset(self))
    }
}

impl<T: Element> FromIterator<T> for Set<T> {
    fn from_iter<I: IntoIterator<Item = T>>(elements: I) -> Self {
        let sets = elements.into_iter().map(Self::of);
        sets.fold(Self::EMPTY, BitOr::bitor)
    }
}

impl<T> BitOr for Set<T> {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0, PhantomData)
    }
}

impl<T> BitAnd for Set<T> {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0, PhantomData)
    }
}

impl<T> Sub for Set<T> {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0, PhantomData)
    }
}

impl<T: Element> Debug for Set<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}
