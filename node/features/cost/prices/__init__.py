"""The price list: what an hour of a node costs, and a unit of a meter."""
