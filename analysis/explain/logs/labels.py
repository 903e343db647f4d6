"""The names that PowerShell and Event Viewer, in their most common languages, give to an event's fields and levels."""

from typing import Final

_FIELDS: Final = {
    "id": "id|event id|ereignis-id|ereigniskennung|id de l'événement|id. del evento|id del evento|id evento|"
    "gebeurtenis-id|identificação do evento|id do evento|код события|код|イベント id|事件 id|事件識別碼|이벤트 id",
    "instance": "instanceid|event",  # these give the id only if no other field does
    "time": "timecreated|timegenerated|time|date and time|logged|zeit|uhrzeit|datum und uhrzeit|tijd|datum en tijd|"
    "heure|date et heure|hora|fecha y hora|ora|data e ora|data e hora|время|дата и время|時刻|日付と時刻|日期和时间",
    "date": "date|datum|fecha|дата|日付|日期|날짜",  # includes the time, unless that has its own field
    "data": "data",  # the date in Italian and Portuguese, but binary data in Get-EventLog
    "provider": "provider|providername|"
    "source|event source|quelle|ereignisquelle|origen|origine|fonte|bron|источник|ソース|"
    "イベント ソース|来源|來源|원본",
    "level": "level|event type|event level|ebene|niveau|nivel|livello|nível|уровень|レベル|级别|層級|수준",
    "type": "type|typ|ereignistyp",  # the level up to Windows Server 2003
    "level name": "leveldisplayname",
    "entry type": "entrytype",
    "computer": "machinename|computer|computername|ordinateur|equipo|computador|"
    "компьютер|コンピューター|计算机|電腦|컴퓨터",
    "channel": "channel|log name|protokollname|nom du journal|nombre de registro|nome registro|nome do log|logboeknaam|"
    "имя журнала|ログの名前|日志名称|記錄檔名稱|로그 이름",
    "message": "message|description|beschreibung|descripción|descrizione|descrição|beschrijving|"
    "описание|説明|記述|描述|설명",
    "values": "properties|replacementstrings",
}
_LEVELS: Final = {
    "CRIT": "1|critical|kritisch|critique|crítico|critico|kritiek|krytyczne|kritisk|kritická|kritik|критический|"
    "重大|关键|严重|嚴重|위험",
    "ERR": "2|error|fehler|erreur|errore|erro|fout|błąd|błędy|fel|chyba|hata|ошибка|エラー|错误|錯誤|오류",
    "WARN": "3|warning|warnung|avertissement|advertencia|avviso|aviso|waarschuwing|ostrzeżenie|ostrzeżenia|varning|"
    "upozornění|uyarı|предупреждение|警告|경고",
    "INFO": "0|4|information|informational|informationen|informations|información|informazioni|informações|informatie|"
    "informacje|informace|bilgi|сведения|情報|信息|資訊|정보|info|"
    "successaudit|failureaudit|audit success|audit failure",
    "DBG": "5|verbose|ausführlich|commentaires|detallado|подробно|詳細|详细",
}
_FIELD_BY_LABEL: Final = {
    label: name for name, labels in _FIELDS.items() for label in labels.replace(" ", "").split("|")
}
_LEVEL_BY_LABEL: Final = {label: name for name, labels in _LEVELS.items() for label in labels.split("|")}
_ENTRY_TYPES: Final = {"0": "CRIT", "1": "ERR", "2": "WARN", "4": "INFO", "8": "INFO", "16": "INFO"}
"""Get-EventLog numbers its levels differently. It predates critical events and shows them as 0."""


def field_of(label: str) -> str:
    """Return the field that a column or property name stands for, or "" if it is not one that is read."""
    return _FIELD_BY_LABEL.get("".join(label.split()).lower().replace("’", "'"), "")


def level_of(label: str, *, is_entry_type: bool = False) -> str:
    """Return the `Line.level` for a level's name or number, or "" if it is unknown."""
    label = label.strip().lower()
    return (is_entry_type and _ENTRY_TYPES.get(label)) or _LEVEL_BY_LABEL.get(label, "")
