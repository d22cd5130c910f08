"""The replicated tables and commands of tenant moves."""

from node.features.partitions.moves.parts import IMPORTS as IMPORTS
