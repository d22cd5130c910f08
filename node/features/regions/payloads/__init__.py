"""Large values in a multi-region cluster: `placement.py` spreads the copies, and `relay.py` fetches them."""
