"""The display names of the supported engines, keyed by the name of each importer's package."""

from typing import Final

ENGINES: Final = {
    "serverless": "Serverless Workflow",
    "states": "Amazon States Language",
    "n8n": "n8n",
    "node_red": "Node-RED",
    "airflow": "Airflow",
}
