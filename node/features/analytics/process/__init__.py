"""The processes of analytics: `serving.py` is what they do, `children.py` how a node keeps them."""
