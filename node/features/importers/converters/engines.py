"""The engines whose files are read, by the names of their folders."""

from typing import Final

ENGINES: Final = {
    "serverless": "Serverless Workflow",
    "states": "Amazon States Language",
    "n8n": "n8n",
    "node_red": "Node-RED",
    "airflow": "Airflow",
}
